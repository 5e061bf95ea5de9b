// This file names the work of a task, because a task that has ended runs again only under a new name or by Retry (M14). That
// name is its version. Unless the settings give one, it is made from the count and from what the machines run. So a new image
// begins a new run, and a new zone does not.

package task

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/lifecycle"
	"github.com/swactor/provisioning/members/internal/machine"
)

// VersionOf returns the version that spec asks for, or "" if the group is not desired. It adds the program only if the spec
// lacks its command, so that a task does not run again merely because it gets a Program.
func (t *Task) VersionOf(spec *provisioning.NodeGroupSpec) string {
	switch {
	case spec == nil || t.Count == 0:
		return ""
	case t.settings.Version != "":
		return t.settings.Version
	case t.Own != nil && !t.Own.RunsAs(&spec.Boot):
		return fmt.Sprintf("%d-%s-%s", t.Count, workOf(spec), t.Own.RunDigest)
	}
	return fmt.Sprintf("%d-%s", t.Count, workOf(spec))
}

// workOf returns a digest of what the machines of a spec run. It leaves out all that only says where they run, or how
// they are checked. Stores have the result, so it cannot change.
func workOf(spec *provisioning.NodeGroupSpec) string {
	return fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", machine.ArgvOf(&spec.Boot), spec.Boot.Env, machine.ImagesOf(spec))))
}

// runsOtherWork reports whether a machine has another command, Env or image than the desired spec.
func runsOtherWork(r *Rollout) bool {
	command, images := machine.ArgvOf(&r.Spec.Boot), machine.ImagesOf(r.Spec)
	return slices.ContainsFunc(r.Nodes, func(n lifecycle.Node) bool {
		isSameBoot := slices.Equal(machine.ArgvOf(&n.Spec.Boot), command) && maps.Equal(n.Spec.Boot.Env, r.Spec.Boot.Env)
		return n.HasMachine() && !(isSameBoot && slices.Contains(images, n.Spec.Shape.Image))
	})
}

// IsCurrent reports whether the memo is about the desired version, and the store can be trusted.
func (t *Task) IsCurrent() bool {
	isTrusted := !t.Doubted && !t.HasUnknownProgram()
	return t.Version != "" && t.hasDesiredRun() && isTrusted
}

// hasDesiredRun reports whether the memo is about the desired version, and its shares still add up to the work.
func (t *Task) hasDesiredRun() bool { return t.Version == t.Run.Version && !t.HasNewCount() }

// HasNewCount reports whether the shares of an open run no longer add up to its work: share 0 of 4 is not share 0 of 2. A
// gang needs no new run for that, because all its ranks start again.
func (t *Task) HasNewCount() bool {
	return t.Run.Count != t.Count && !t.Run.Over && t.Ranks == nil
}
