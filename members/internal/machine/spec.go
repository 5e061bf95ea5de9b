// This file reads from a spec what its machines run. The function Boot of package members writes such a BootSpec.

package machine

import (
	"cmp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// ScriptName is the $0 of the loader. It shows that a machine runs the script.
const ScriptName = "swactor-members"

// OnceMark follows the words of a health command with CheckOnce. The script of an earlier release takes it for a comment.
const OnceMark = " # once"

func RunsScript(boot *provisioning.BootSpec) bool {
	return len(boot.Args) > 2 && boot.Args[2] == ScriptName
}

// repeatsNoCheck reports whether a BootSpec is one of members.Boot without a Health, or with CheckOnce.
func repeatsNoCheck(boot *provisioning.BootSpec) bool {
	if !RunsScript(boot) || len(boot.Args) <= 3 {
		return false
	}
	return boot.Args[3] == "" || strings.HasSuffix(boot.Args[3], OnceMark)
}

// LacksCheck reports whether a BootSpec is one of members.Boot without a Health.
func LacksCheck(boot *provisioning.BootSpec) bool { return repeatsNoCheck(boot) && boot.Args[3] == "" }

// hasChangeCommand reports whether a BootSpec is one of members.Boot with a Change, whose command is never restarted.
func hasChangeCommand(boot *provisioning.BootSpec) bool {
	return RunsScript(boot) && len(boot.Args) > 4 && boot.Args[4] != ""
}

func ArgvOf(boot *provisioning.BootSpec) []string {
	const ownArgs = 5 // the loader, and the health and change commands; see Boot
	if RunsScript(boot) {
		return boot.Args[min(ownArgs, len(boot.Args)):]
	}
	return append([]string{boot.StartSwactorCommand}, boot.Args...)
}

// ImagesOf returns each image that a machine may get, once and in order.
func ImagesOf(spec *provisioning.NodeGroupSpec) (images []string) {
	for _, a := range spec.Capacity.Alternatives {
		images = append(images, cmp.Or(a.Shape.Image, spec.Shape.Image))
	}
	if images == nil {
		return []string{spec.Shape.Image}
	}
	slices.Sort(images)
	return slices.Compact(images)
}
