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
