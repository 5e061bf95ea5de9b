// This file starts GitHub's runner on a machine.

package githubprovisioning

import (
	"cmp"
	_ "embed"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// Probe is a value for [agents.ProbeVariable]. It sees a job by the process Runner.Worker, which the runner
// starts for it. It looks only at its own session, because local machines see each other's processes. [Boot]
// sets it, so you need it only with a start script of your own.
const Probe = "pgrep -s 0 -x Runner.Worker"

//go:embed start.sh
var startSource string

var start = regexp.MustCompile(`(?m)^#.*\n`).ReplaceAllString(startSource, "")

// Boot returns the BootSpec of a group whose image has GitHub's runner unpacked in dir. An empty dir means
// /opt/actions-runner. The machine copies that directory and starts the copy. It also needs curl and pgrep.
//
// The runner refuses root, so with phonehome, add PHONEHOME_USER to the Env of the result.
func Boot(dir string) provisioning.BootSpec {
	dir = cmp.Or(dir, "/opt/actions-runner")
	if strings.HasPrefix(dir, "-") { // cp would take it for an option
		dir = "./" + dir
	}
	boot := agents.Boot("sh", "-c", start, "start", dir)
	boot.Env[agents.ProbeVariable] = Probe
	return boot
}
