// This file says which new machines run their commands in $PHONEHOME although their edition has a directory of its own.
//
// A command may rely on that place, as with a relative path to the file members. So a group that has run there moves only
// with a new spec, which a rollout tries. A quorum never moves. The script sees to it that no machine does.

package members

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/lifecycle"
)

// homeSpecs names the specs that stay in $PHONEHOME. It is a constant, or results of homeDigest between blanks.
type homeSpecs string

const (
	homeUndecided homeSpecs = ""
	homeForNone   homeSpecs = "none"
	homeForAll    homeSpecs = "all"
)

// homeDigest is stored, so it cannot change.
func homeDigest(boot *provisioning.BootSpec, image string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", boot.Args, boot.Env, image)))
}

// chooseHomeSpecs decides once, before the first answer with the rule. Whatever has run by then has run without it.
func (v *view) chooseHomeSpecs(spec *provisioning.NodeGroupSpec, records []provisioning.ManagedNode) homeSpecs {
	switch {
	case !v.rules.OwnDirectory, spec == nil && len(v.machines) == 0:
		return homeUndecided
	case v.Membership == Quorum && slices.ContainsFunc(v.machines, (*machine).runsAtHome): // the store may have been lost
		return homeForAll
	case v.memo.Home != homeUndecided:
		return v.memo.Home
	}
	var ran, wanted []string
	for i := range records {
		r := lifecycle.FromRecord(&records[i])
		if n, ok := nodeFrom(&r); ok && n.wasReady {
			ran = append(ran, homeDigest(&r.Spec.Boot, r.Spec.Shape.Image))
		}
	}
	if spec != nil {
		for _, image := range append(imagesOf(spec), spec.Shape.Image) {
			wanted = append(wanted, homeDigest(&spec.Boot, image))
		}
	}
	wantedHasRun := slices.ContainsFunc(wanted, func(digest string) bool { return slices.Contains(ran, digest) })
	if wantedHasRun || len(ran) == 0 && v.remembersRunOf(spec) {
		ran = append(ran, wanted...)
	}
	switch {
	case len(ran) == 0:
		return homeForNone
	case v.Membership == Quorum:
		return homeForAll
	}
	slices.Sort(ran)
	return homeSpecs(strings.Join(slices.Compact(ran), " "))
}

func (m *machine) runsAtHome() bool { return m.heard && m.started && !m.ownDirectory }

// remembersRunOf is for a group without a machine that could tell. spec may be nil.
func (v *view) remembersRunOf(spec *provisioning.NodeGroupSpec) bool {
	if v.Task != nil {
		return spec != nil && v.task.Work == workOf(spec)
	}
	return v.memo.WasUp
}

func (t *tenant) staysAtHome(m *machine) bool {
	if home := t.memo.Home; home == homeForNone || home == homeForAll {
		return home == homeForAll
	}
	n := lifecycle.InSlot(t.controller.Driver(), m.Key.Node)
	return slices.Contains(strings.Fields(string(t.memo.Home)), homeDigest(&n.Spec.Boot, n.Spec.Shape.Image))
}
