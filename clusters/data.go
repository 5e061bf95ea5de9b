// This file looks after Spec.Data, the only part of a Spec that has two authors: the caller and Config.Ensure (K8).

package clusters

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// FromContext returns the RunID and the [Spec.Data] of the cluster for which [Config.Secrets], a backend or a provider is called.
// So a provider can put each machine into the network that [Config.Ensure] has made. The caller owns data. In an Apply, Secrets
// gets that of the new Spec.
//
// ok is false wherever [NameFromContext] has no name. data may be nil when the manager looks for the machines of a run that
// it has forgotten or deleted.
func FromContext(ctx context.Context) (run provisioning.RunID, data []byte, ok bool) {
	read := seam.CallerOf(ctx).Data
	if read == nil {
		return "", nil, false
	}
	id, data := read()
	return provisioning.RunID(id), bytes.Clone(data), true
}

// runData is what FromContext returns.
type runData struct {
	run  provisioning.RunID
	data []byte
}

func (d runData) read() (string, []byte) { return string(d.run), d.data }

func (e *entry) runData() runData { return runData{e.Run, e.Spec.Data} }

// dataWith returns what a run would have once a Spec is accepted.
func (e *entry) dataWith(run provisioning.RunID, spec Spec) runData {
	if spec.Data == nil {
		return runData{run, e.Spec.Data}
	}
	return runData{run, spec.Data}
}

// storedData returns what the calls of the controller get. It needs no turn.
func (c *cluster) storedData() runData { return *cmp.Or(c.stored.Load(), new(runData)) }

// isReserved reports whether a new cluster only occupies its name, as an operator's does until its object has a finalizer.
func (e *entry) isReserved() bool { return e.AwaitsEnsure && len(e.Spec.Groups) == 0 }

// holdsGroupsBack reports whether there are groups that wait for the first success of Ensure.
func (e *entry) holdsGroupsBack() bool { return e.AwaitsEnsure && len(e.Spec.Groups) > 0 }

// whyNoData refuses a Spec without Data for machines that are newer than all that the store has of them. Ensure would take their
// cluster for a new one.
func (c *cluster) whyNoData(spec Spec) error {
	isStored := c.entry.Spec.Data != nil && !c.entry.AwaitsEnsure
	if c.manager.config.Ensure == nil || spec.Data != nil || isStored {
		return nil
	}
	return errors.New("the store lacks the Data of this cluster; pass it in the Spec, or pass an empty slice if it has none")
}

// errDataOvertaken makes Ensure run again, with the Data of a request that has arrived during its call.
var errDataOvertaken = fmt.Errorf("%w: a request has changed Data during its last call", provisioning.ErrStillWorking)

// takeData stores what an Ensure has returned for the snapshot s, and lets a new cluster have its machines. result is nil, or
// says that the hook is not done yet. takeData returns it, or why the call does not count.
func (c *cluster) takeData(ctx context.Context, s *snapshot, data []byte, result error) error {
	given := s.entry.Spec.Data
	isNews := data != nil && !bytes.Equal(data, given) && (result == nil || len(data) > 0)
	isFirst := result == nil && (s.entry.AwaitsEnsure || given == nil)
	if !isNews && !isFirst {
		return result
	}
	if err := c.turn.take(ctx); err != nil {
		return err
	}
	defer c.turn.end()
	switch {
	case c.forgotten || c.entry.Stage == erasing:
		return result
	case !bytes.Equal(c.entry.Spec.Data, given):
		return errDataOvertaken
	}

	next := c.entry
	next.AwaitsEnsure = next.AwaitsEnsure && result != nil
	if isNews {
		next.Spec.Data = data
	} else if next.Spec.Data == nil {
		next.Spec.Data = []byte{} // So a caller's record of the Spec is enough for Adopt.
	}
	next, err := next.clone()
	if err != nil {
		return fmt.Errorf("its data cannot be stored with the spec: %w", err)
	}
	c.entry = next
	c.secrets = nil // They may depend on the data.
	if c.admitted.Load() != nil {
		c.admitted.Store(new(next.copySpec()))
	}
	_ = c.accept(ctx) // The snapshot has the error, and the supervisor tries again.
	return result
}
