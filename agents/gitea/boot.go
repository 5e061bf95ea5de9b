// This file has the command that starts a runner.

package gitea

import (
	_ "embed"
	"regexp"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

//go:embed start.sh
var startSource string

// Some providers limit the length of a machine's script.
var comments = regexp.MustCompile(`(?m)^(#.*)?\n`)

// Boot returns the [agents.Boot] that starts Gitea's runner. The image needs gitea-runner or act_runner
// on its PATH. The runner gets the labels of its group, and finishes its job at SIGTERM.
//
// It keeps its files and runs its jobs below the home directory of its user. To choose another
// directory, set GITEA_RUNNER_DIR in the Env of the result. Its cache is off, because a cache would not outlive the machine.
func Boot() provisioning.BootSpec {
	return agents.Boot("sh", "-c", comments.ReplaceAllString(startSource, ""))
}
