package fakebackend

import (
	"context"
	"errors"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// unlisting is a fake whose list can lose a machine.
type unlisting struct {
	Lister
	hidden     provisioning.ExternalKey
	trustsList bool // the flaw: it destroys only what its list shows
}

func (u *unlisting) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range u.Lister.ListMachines(ctx, run) {
			if (err != nil || m.Key != u.hidden) && !yield(m, err) {
				return
			}
		}
	}
}

func (u *unlisting) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	listed := false
	for m, err := range u.ListMachines(ctx, req.Key.Run) {
		if err != nil {
			return err
		}
		listed = listed || m.Lease == req.Lease
	}
	if u.trustsList && !listed {
		return nil
	}
	return u.Lister.DestroyLease(ctx, req)
}

func TestCheckDestroysUnlisted(t *testing.T) {
	const leak = "B6: DestroyLease did not destroy the machine of its Lease, which the list lacks"
	hide := func(u *unlisting, key provisioning.ExternalKey) error { u.hidden = key; return nil }
	for name, c := range map[string]struct {
		class            Class
		flawed           bool
		unlist           func(*unlisting, provisioning.ExternalKey) error
		problem, skipped string
	}{
		"right, with Unlist":      {class: Name, unlist: hide},
		"right, of class label":   {class: Label},
		"flawed, with Unlist":     {class: Name, flawed: true, unlist: hide, problem: leak},
		"flawed, of class label":  {class: Label, flawed: true, problem: leak},
		"flawed, without a means": {class: Name, flawed: true, skipped: "applies only if Subject.Unlist is set"},
		"Unlist fails": {problem: "Subject.Unlist failed: boom",
			unlist: func(*unlisting, provisioning.ExternalKey) error { return errors.New("boom") }},
		"Unlist does nothing": {problem: "no list lacked the machine",
			unlist: func(*unlisting, provisioning.ExternalKey) error { return nil }},
		"Unlist destroys": {problem: "no machine is live after Subject.Unlist",
			unlist: func(u *unlisting, key provisioning.ExternalKey) error {
				return u.Lister.DestroyLease(context.Background(), provisioning.DestroyLeaseRequest{Key: key, Lease: u.Machines()[0].Lease})
			}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				got := run(func() (Subject, func()) {
					u := &unlisting{Lister: Lister{New(Config{Class: c.class})}, trustsList: c.flawed}
					s := Subject{
						Backend: u, Classes: []Class{c.class},
						Live:    func(key provisioning.ExternalKey) (int, error) { return u.LiveKey(key), nil },
						Advance: func(d time.Duration) { u.AdvanceTo(u.Now().Add(d)) },
					}
					if c.unlist != nil {
						s.Unlist = func(key provisioning.ExternalKey) error { return c.unlist(u, key) }
					}
					return s, u.Close
				}, "destroy-unlisted")
				require.Contains(t, got.String(), c.problem)
				require.Equal(t, c.problem == "", got.String() == "", "%v", got)
				require.Contains(t, got[0].skipped, c.skipped)
				require.Equal(t, c.skipped == "", got[0].skipped == "", got[0].skipped)
			})
		})
	}
}
