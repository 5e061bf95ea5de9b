// This file lets a fleet run without some of its secrets.
//
// Suppose that the token of one CI server is missing when the service starts or takes over. If it refused to run, nobody
// would look after any machine. So that server counts as down, which the scalers know how to bear: they rent
// nothing, and give back no machine that may have a job. The same holds for the token of a provider. To a group of a
// cluster that lacks its secrets, the service itself seems down: its commands run on, and no new one starts.

package fleet

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/phonehome"
)

// outages adds the parts of a fleet, and replaces each part that lacks a secret with a part that is down. A part that has
// left the file is replaced after any error, because no edit could correct it. A nil *outages replaces nothing.
type outages struct {
	inUse   map[provisioning.NodeGroupID]bool // as in past
	systems map[config.SystemName]error       // those of the present file that are down
	members map[provisioning.NodeGroupID]bool // groups of a cluster that get no answer
	found   []findings.Finding
}

func newOutages(inUse map[provisioning.NodeGroupID]bool) *outages {
	return &outages{inUse: inUse, systems: make(map[config.SystemName]error), members: make(map[provisioning.NodeGroupID]bool)}
}

// bears reports whether a part with this error is replaced. For example, a provider whose token is missing is, and a
// provider with a wrong region is only if it has left the file.
func (o *outages) bears(err error, hasLeft bool) bool {
	if o == nil || err == nil {
		return false
	}
	return hasLeft || lacksSecret(err)
}

func lacksSecret(err error) bool {
	_, is := errors.AsType[*config.SecretError](err)
	return is
}

// hasLeft explains an error whose line is in a file that only the store has. It names a secret's file, which the operator
// cannot look up any more. That name is no pasted secret, because machines were rented with it.
func hasLeft(what string, err error) error {
	if missing, ok := errors.AsType[*config.SecretError](err); ok {
		return fmt.Errorf("%s has left the file, but needs %s until its machines are gone; put that file back: %w", what, missing.Secret.Path(), err)
	}
	return fmt.Errorf("%s has left the file, but is needed until its machines are gone; the earlier file said: %w", what, err)
}

func (o *outages) addProvider(ctx context.Context, f *Fleet, p *config.Provider) error {
	err, left := f.addProvider(ctx, p), f.File.Providers[p.Name] == nil
	if err != nil && left {
		err = hasLeft("the provider "+string(p.Name), err)
	}
	if !o.bears(err, left) {
		return err
	}
	o.found = append(o.found, findings.Failure(findings.Subject(p.Key), err))
	f.Backends[p.Name], err = phonehome.New(downProvider{err}, f.Access.Home)
	return err
}

func (o *outages) addServer(system *config.System, err error) error {
	if o == nil || !lacksSecret(err) {
		return err
	}
	o.systems[system.Name] = err
	o.found = append(o.found, findings.Failure(findings.Subject(system.Key), err))
	return nil
}

func (o *outages) addScaler(f *Fleet, g scaledGroup, adjust adjustment) error {
	if o != nil && !g.leaving && o.systems[g.Jobs.System.Name] != nil {
		return f.addDownScaler(g, o.systems[g.Jobs.System.Name], adjust)
	}
	others := len(f.scaled)
	err := f.addScaler(g, adjust)
	if err != nil && g.leaving {
		err = hasLeft("the group "+string(g.Spec.GroupID), err)
	}
	if !o.bears(err, g.leaving) {
		return err
	}
	if !g.leaving {
		o.found = append(o.found, findings.Failure(findings.Subject(g.Key), err))
	} else if o.inUse[g.Spec.GroupID] { // otherwise it has nothing to drain
		// It is the fault that its system had before, so a reload may remove a group whose token is lost.
		o.found = append(o.found, findings.Failure(findings.Subject(g.Jobs.System.Key), err))
	}
	f.scaled = f.scaled[:others] // its scaler would enroll agents without their secrets
	return f.addDownScaler(g, err, adjust)
}

func (f *Fleet) addDownScaler(g scaledGroup, cause error, adjust adjustment) (err error) {
	switch g.Jobs.System.Kind {
	case config.Gitea, config.GitHub:
		g.system = downServer{downSystem{cause}}
	case config.Command:
		g.system = downSystem{cause}
	case config.Slurm:
		cloud, err := g.Cloud()
		if err != nil {
			return err
		}
		g.system = downSlurm{cloud, cause}
	}
	settings := g.ScalerConfig(g.system, time.Now())
	if adjust != nil {
		adjust(&settings)
	}
	if g.scaler, err = newScaler(settings, g.mayHaveStopped); err != nil {
		return f.File.Errorf(g.Key+".jobs", "%w", err)
	}
	f.scaled = append(f.scaled, g)
	return nil
}

func (o *outages) addKeeper(f *Fleet, earlier []*config.Group) error {
	if err := f.addKeeper(earlier); o == nil || !lacksSecret(err) {
		return err
	}
	var faults []error
	for _, g := range slices.Concat(f.File.Groups, earlier) {
		present := f.File.Group(g.Spec.GroupID)
		if g.Members == nil || present == nil && !isRetained(g, f.File) {
			continue
		}
		err := f.giveSecrets(g)
		if !lacksSecret(err) {
			faults = append(faults, err)
			continue
		}
		if g != present {
			err = hasLeft("the key secretFiles of "+string(g.Spec.GroupID), err)
		}
		o.members[g.Spec.GroupID] = true
		o.found = append(o.found, findings.Failure(findings.Subject(g.Key), fmt.Errorf("no command of %s can start: %w", g.Spec.GroupID, err)))
	}
	return errors.Join(faults...)
}

// withholdsAnswer reports whether a request to the keeper comes from a group that lacks its secrets. An answer could
// start a command without them, such as a database without its password.
func (f *Fleet) withholdsAnswer(c *provisioning.Controller, r *http.Request) bool {
	o := f.carried.outages
	if o == nil || len(o.members) == 0 || !strings.HasSuffix(r.URL.Path, "/members") {
		return false
	}
	for _, backend := range f.Backends {
		if key, ok := backend.(*phonehome.Backend).Authenticate(r); ok {
			n := lifecycle.InSlot(c.Driver(), key.Node)
			return n.Phase == lifecycle.Vacant || o.members[n.Group]
		}
	}
	return true // its backend may know it a moment later
}

// downSystem is a job system whose calls all fail.
type downSystem struct{ cause error }

func (d downSystem) Survey(context.Context) (agents.Survey, error) { return agents.Survey{}, d.cause }
func (d downSystem) Drain(context.Context, string) error           { return d.cause }
func (d downSystem) Remove(context.Context, string) error          { return d.cause }

func (d downSystem) Enroll(context.Context, string) (map[string]string, error) { return nil, d.cause }

// downServer is such a Gitea or GitHub.
type downServer struct{ downSystem }

// Describe answers as both servers do, because the scaler goes on with the agents of the real one.
func (downServer) Describe() (jobsPerMachine int, singleUse bool) { return 1, true }

// downSlurm is a Slurm that shows no queue and takes no new node.
type downSlurm struct {
	*slurm.Cloud
	cause error
}

func (d downSlurm) Survey(context.Context) (agents.Survey, error)             { return agents.Survey{}, d.cause }
func (d downSlurm) Enroll(context.Context, string) (map[string]string, error) { return nil, d.cause }

// downProvider is a provider whose calls all fail. Its machines still report, and keep their jobs.
type downProvider struct{ cause error }

func (d downProvider) CreateLease(context.Context, provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return provisioning.CreateLeaseResult{}, provisioning.NotStarted(d.cause)
}

func (d downProvider) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{}, provisioning.NotStarted(d.cause)
}

func (d downProvider) DestroyLease(context.Context, provisioning.DestroyLeaseRequest) error {
	return provisioning.NotStarted(d.cause)
}

func (d downProvider) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) { yield(provisioning.Machine{}, d.cause) }
}

// Outages returns the parts of the fleet that are down for lack of a secret.
func (f *Fleet) Outages() []findings.Finding {
	if f.carried.outages == nil {
		return nil
	}
	return f.carried.outages.found
}
