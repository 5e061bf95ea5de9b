// This file stands in for your provider. Its machines are files, so they outlive the service as real ones do.

package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"errors"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"time"

	"github.com/swactor/provisioning"
)

// cloud is a backend with one file for each machine. The file is named by the token of its key, so a
// repeated create finds the same machine. It ends in .running, and in .destroyed after a destroy.
type cloud struct {
	dir     string
	latency time.Duration // from the effect of a create or destroy to its answer
}

var errGone = provisioning.LeaseLost(errors.New("the machine is gone"))

func (c cloud) path(key provisioning.ExternalKey, state string) string {
	return filepath.Join(c.dir, key.Token()+"."+state)
}

func (c cloud) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	_, err := os.Stat(c.path(req.Key, "running"))
	if errors.Is(err, fs.ErrNotExist) {
		if req.AdoptOnly {
			return provisioning.CreateLeaseResult{}, provisioning.ErrNothingToAdopt
		}
		err = writeGob(c.path(req.Key, "running"), req.Key)
	}
	if err != nil {
		return provisioning.CreateLeaseResult{}, provisioning.Ambiguous(err)
	}
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(req.Key.Token())}, c.delay(ctx)
}

func (c cloud) LookupEndpoint(_ context.Context, req provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	_, err := os.Stat(c.path(req.Key, "running"))
	if errors.Is(err, fs.ErrNotExist) {
		err = errGone
	}
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: req.Key.Token() + ".test", Port: 22}}, err
}

// StartBootstrap has no agent to start, so it reports the join at once.
func (c cloud) StartBootstrap(_ context.Context, req provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	session := provisioning.BootstrapSessionID(req.Key.Token())
	req.Sink.Joined(session, provisioning.SwactorID(req.Key.Token()))
	return provisioning.StartBootstrapResult{Session: session}, nil
}

func (cloud) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (cloud) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error { return nil }

func (c cloud) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if err := os.Rename(c.path(req.Key, "running"), c.path(req.Key, "destroyed")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return c.delay(ctx)
}

func (c cloud) ListMachines(_ context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		keys, err := c.machines("running")
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		for _, key := range keys {
			if key.Run == run && !yield(provisioning.Machine{Lease: provisioning.ProviderLeaseID(key.Token()), Key: key}, nil) {
				return
			}
		}
	}
}

// machines returns the keys of all machines in a state.
func (c cloud) machines(state string) ([]provisioning.ExternalKey, error) {
	entries, err := os.ReadDir(c.dir)
	if err != nil {
		return nil, err
	}
	var keys []provisioning.ExternalKey
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != "."+state {
			continue
		}
		var key provisioning.ExternalKey
		data, err := os.ReadFile(filepath.Join(c.dir, entry.Name()))
		if errors.Is(err, fs.ErrNotExist) { // destroyed meanwhile
			continue
		}
		if err := errors.Join(err, gob.NewDecoder(bytes.NewReader(data)).Decode(&key)); err != nil {
			return nil, err
		}
		keys = append(keys, key)
	}
	return keys, nil
}

func (c cloud) delay(ctx context.Context) error {
	select {
	case <-time.After(c.latency):
		return nil
	case <-ctx.Done():
		return provisioning.Ambiguous(ctx.Err())
	}
}
