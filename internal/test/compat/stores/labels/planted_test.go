//go:build planted

package labels

import (
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/planted"
)

func TestPlanted(t *testing.T) {
	planted.Check(t,
		planted.Break{
			Name: "labels", Dir: "contrib/hetzner", Old: `"swactor-"`, New: `"fleet-"`,
			Run: "TestHetzner/b6ea7df5", Prints: `marks\[0\]\.labels\.swactor-\w+ is "<nil>"`,
		},
		planted.Break{
			Name: "ssh-keys", Dir: "contrib/sshboot", Old: "swactor-provisioning/v1", New: "swactor-provisioning/v2",
			Run: "TestSSHKeys/b6ea7df5", Prints: `marks\[0\]\.plain\.host is`,
		},
	)
}

func TestPlantedOnMachines(t *testing.T) {
	planted.CheckTogether(t,
		planted.Break{
			Name: "vsphere-origin", Dir: "contrib/vsphere", Old: `"swactor.origin"`, New: `"swactor.folder"`,
			Run: "TestVSphereOptions/0b19f77b/moved", Prints: `not listed after a move`,
		},
		planted.Break{
			Name: "vsphere-disks", Dir: "contrib/vsphere", Old: `"swactor.disks"`, New: `"swactor.own"`,
			Run: "TestVSphereOptions/0b19f77b/disks", Prints: `spares 0 disks`,
		},
		planted.Break{
			Name: "libvirt-volumes", Dir: "contrib/libvirt", Old: `".own-"`, New: `".disk-"`,
			Run: "TestLibvirtVolumes/0b19f77b", Prints: `does not delete just the volume`,
		},
		planted.Break{
			Name: "sshboot-files", Dir: "contrib/sshboot", Old: "$PWD/.swactor/", New: "$PWD/.sessions/",
			Run: "TestSSHAgent/0b19f77b", Prints: `has had 2 starts`,
		},
		planted.Break{
			Name: "link-account", Dir: "contrib/sshboot/sshlink", Old: `"swactor-link"`, New: `"swactor-tunnel"`,
			Run: "TestSSHLink/0b19f77b", Prints: `refuses the user swactor-tunnel`,
		},
		planted.Break{
			Name: "timer-unit", Dir: "phonehome", Old: "--unit=swactor-timer", New: "--unit=swactor-end",
			Run: "TestUnits/0b19f77b/timer", Prints: `swactor-end`,
		},
		planted.Break{
			Name: "late-unit", Dir: "phonehome/scripts", Old: "late-$unit", New: "last-$unit",
			Run: "TestUnits/0b19f77b/late", Prints: `system/last-`,
		},
	)
}
