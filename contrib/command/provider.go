// Package commandprovisioning rents machines by running a program of yours, such as a script
// that calls the command-line tool of a cloud. It runs on Unix.
//
// The program gets the word create, list or destroy as its last argument, and its inputs as
// variables. README.md has its rules, and package commandtest checks them.
//
// [NewSystem] does the same for a job system: it lets a group scale with any queue whose length
// a command can print.
package commandprovisioning

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/command/internal/program"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Provider is a [sshboot.Provider], a [sshboot.Seeder] and a [provisioning.GroupValidator].
// It never runs create while an earlier create of the attempt may still take effect, so the
// program need not be idempotent. It is safe for concurrent use.
//
// It starts programs as fast as the host allows, and runs up to 1,024 creates at once, and as many
// destroys. A call that would have to wait long for its turn is [provisioning.Throttled].
type Provider struct {
	config  Config
	program program.Program
	cloud   sshboot.Cloud
	lists   sshboot.Batch[provisioning.RunID, listing]
}

// New returns a provider. It looks for the program, but does not run it. The error is
// [ErrConfig].
func New(config Config) (*Provider, error) {
	if err := config.validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	path, err := exec.LookPath(config.Command[0])
	if err == nil {
		path, err = filepath.Abs(path) // the service may change its directory
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	config.Reads, config.Secret = slices.Clone(config.Reads), slices.Clone(config.Secret)
	config.Settle = cmp.Or(config.Settle, DefaultSettle)
	p := &Provider{config: config, program: program.Program{
		Command: append([]string{path}, config.Command[1:]...), Env: slices.Clone(config.Env), MaxOutput: config.MaxOutput,
		Limits: program.ProviderLimits(),
	}}
	p.cloud = sshboot.Cloud{Settle: config.Settle, Find: p.find, Create: p.create, DestroyAttempt: p.destroy}
	p.lists.Fetch, p.lists.Gap = p.fetch, cmp.Or(config.ListGap, defaultListGap)
	return p, nil
}

// SeedsWith implements [sshboot.Seeder].
func (p *Provider) SeedsWith(secret sshboot.Secret) bool { return bytes.Equal(secret, p.config.Secret) }

// CreateLease adopts the machine of the attempt, or runs create.
func (p *Provider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	return p.cloud.CreateLease(ctx, req)
}

func (p *Provider) find(ctx context.Context, key provisioning.ExternalKey) (found []sshboot.Found, err error) {
	machines, err := p.list(ctx, key.Run)
	label := key.Label()
	for _, m := range machines {
		if m.Label.Text == label {
			found = append(found, sshboot.Found{Lease: program.Lease(m.ID, label), Lost: whyLost(m)})
		}
	}
	slices.SortFunc(found, func(a, b sshboot.Found) int { return cmp.Compare(a.Lease, b.Lease) })
	return found, err
}

// whyLost returns nil for a machine that has not ended.
func whyLost(m program.Machine) error {
	if !m.Dead {
		return nil
	}
	return fmt.Errorf("commandprovisioning: machine %s is dead; status %.200q", m.ID, m.Status)
}

func (p *Provider) create(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.ProviderLeaseID, error) {
	var script string
	if p.config.Script != nil {
		script = p.config.Script(req)
	}
	userData, err := p.config.userData(req.Key, script)
	if err != nil {
		return "", provisioning.Rejected(fmt.Errorf("%w: %w", ErrConfig, err))
	}
	id, err := p.program.Create(ctx, req.Key, req.Spec.Shape, userData)
	if err != nil {
		return "", err
	}
	return program.Lease(id, req.Key.Label()), nil
}

// DestroyLease runs destroy for the lease of the request, also if the list lacks it or fails,
// and for all other machines of the attempt. It succeeds once a list shows that they are gone.
func (p *Provider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	return p.cloud.DestroyLease(ctx, req)
}

// destroy takes its result from a list. The exit status cannot tell: tools fail for a machine
// that is gone, and succeed for one whose deletion has only begun.
func (p *Provider) destroy(ctx context.Context, a sshboot.Attempt) (existed bool, err error) {
	id, err := idOf(a.Lease)
	if err != nil {
		return false, err
	}
	if p.reused(ctx, a, id) {
		return false, nil
	}
	failure := p.program.Destroy(ctx, a.Key.Run, id)
	if failure != nil && !program.MayBeAbsent(failure) {
		return false, failure
	}
	switch m, found, err := p.lookUp(ctx, a.Key.Run, id); {
	case err != nil:
		return false, cmp.Or(failure, err)
	case found && m.Holds(a.Lease):
		return false, cmp.Or(failure, provisioning.Ambiguous(fmt.Errorf("commandprovisioning: machine %s is still listed after its destroy", id)))
	}
	return failure == nil, nil
}

// maxReuseCheck is how long a destroy waits for the list before it.
const maxReuseCheck = 30 * time.Second

// reused reports whether the list shows that another attempt has got the ID of a lease. A list
// that fails or hangs must not keep a machine billed, so it counts as no.
func (p *Provider) reused(ctx context.Context, a sshboot.Attempt, id program.ID) bool {
	timeout := maxReuseCheck
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	machines, err := p.list(ctx, a.Key.Run)
	m, listed := machines[id]
	return err == nil && listed && !m.Holds(a.Lease)
}

func idOf(lease provisioning.ProviderLeaseID) (program.ID, error) {
	id, ok := program.IDOf(lease)
	if !ok {
		return "", fmt.Errorf("commandprovisioning: %q is no lease of this provider", lease)
	}
	return id, nil
}

// LookupEndpoint returns the address that the program prints.
func (p *Provider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (result provisioning.LookupEndpointResult, err error) {
	id, err := idOf(req.Lease)
	if err != nil {
		return result, err
	}
	switch m, found, err := p.lookUp(ctx, req.Key.Run, id); {
	case err != nil:
		return result, err
	case !found || !m.Holds(req.Lease):
		result.Reason = fmt.Sprintf("the list lacks the ID %s with the label %s", id, req.Key.Label())
		if _, err := sshboot.NotFound(p.config.Settle, req); err != nil {
			return provisioning.LookupEndpointResult{}, fmt.Errorf("commandprovisioning: %s: %w", result.Reason, err)
		}
	case m.Dead:
		return result, provisioning.LeaseLost(whyLost(m))
	case m.Address == "":
		result.Reason = fmt.Sprintf("the list shows no address; status %.200q", m.Status)
	default:
		result.Endpoint = &provisioning.SSHEndpoint{Host: m.Address, Port: cmp.Or(m.Port, 22)}
	}
	return result, nil
}

// lookUp returns the machine with an ID. It runs get only for a machine that the list lacks, so
// a thousand machines that boot share one process.
func (p *Provider) lookUp(ctx context.Context, run provisioning.RunID, id program.ID) (m program.Machine, found bool, err error) {
	machines, err := p.list(ctx, run)
	if _, listed := machines[id]; err == nil && !listed && p.config.Get {
		machines, err = p.program.Get(ctx, run, id)
	}
	m, found = machines[id]
	return m, found, err
}

// ListMachines yields the machines of a run, in the order of their IDs.
func (p *Provider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		machines, err := p.list(ctx, run)
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		for _, id := range slices.Sorted(maps.Keys(machines)) {
			m := machines[id]
			key, ours := run.ParseLabel(m.Label.Text)
			if ours && !yield(provisioning.Machine{
				Lease: program.Lease(id, m.Label.Text), Key: key, Dead: m.Dead, Silent: m.Silent, CreatedAt: m.CreatedAt,
			}, nil) {
				return
			}
		}
	}
}

// listing is the result of one list. Its callers share the map and must not change it.
type listing struct {
	machines program.Machines
	err      error
}

// list returns the result of a list that began after the call.
func (p *Provider) list(ctx context.Context, run provisioning.RunID) (program.Machines, error) {
	l, _, err := p.lists.Get(ctx, run)
	return l.machines, cmp.Or(err, l.err)
}

func (p *Provider) fetch(ctx context.Context, runs []provisioning.RunID) (map[provisioning.RunID]listing, error) {
	listings := make(map[provisioning.RunID]listing, len(runs))
	for _, run := range runs {
		machines, err := p.program.List(ctx, run)
		listings[run] = listing{machines, err}
	}
	return listings, nil
}
