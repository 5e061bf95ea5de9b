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

// start has no comment lines, no indentation and no blanks around operators.
var start = regexp.MustCompile(`(?m)^#.*\n|^\t+| ?(&&|\|\||;) `).ReplaceAllString(startSource, "$1")

// Boot returns the BootSpec of a group whose image has GitHub's runner unpacked in dir. An empty dir means
// /opt/actions-runner. The machine also needs curl and pgrep.
//
// With phonehome, the runner works in dir if its user may write there, and otherwise in a copy at ~/runner,
// which takes longer to start. Either way all machines have the same workspace, as caches require. Local
// machines and those of sshboot get a copy in their working directory.
//
// The runner refuses root, so with phonehome, add PHONEHOME_USER to the Env of the result.
func Boot(dir string) provisioning.BootSpec {
	dir = cmp.Or(dir, "/opt/actions-runner")
	if strings.HasPrefix(dir, "-") { // cp would take it for an option
		dir = "./" + dir
	}
	boot := agents.Boot("sh", "-c", start, "sh", dir)
	boot.Env[agents.ProbeVariable] = Probe
	return boot
}
