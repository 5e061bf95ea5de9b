//go:build unix

package providers

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

const siteScript = "#!/bin/sh\necho ${setup_exit:-0}\n"

func inputsWith(ofProvider, ofGroup string) Inputs {
	return Inputs{Site: Site{Script: func(request) string { return siteScript }},
		UserData: "#!/bin/sh\n" + ofProvider, GroupData: map[provisioning.NodeGroupID]string{"": "#!/bin/sh\n" + ofGroup}}
}

func TestTheScriptOfTheSiteLearnsOfAFailure(t *testing.T) {
	for want, in := range map[string]Inputs{
		"0\n": inputsWith("true", "true"),
		"1\n": inputsWith("set -e; false; true", "true"),
		"4\n": inputsWith("true", "exit '4'"),
	} {
		userData, ofCommand := in.forCommand(&Command{Shell: true})
		require.Empty(t, userData)
		for _, script := range []func(request) string{in.scriptAfter(in.UserData), ofCommand} {
			out, err := exec.Command("sh", "-c", script(request{})).CombinedOutput()
			require.NoError(t, err)
			require.Equal(t, want, string(out))
		}
	}
}

// A group may have filled what a release left of the 4,048 characters of vast.ai.
func TestTheUserDataDoesNotGrow(t *testing.T) {
	const released = "#!/bin/sh\n/bin/sh -c '#!/bin/sh\na' </dev/null\n/bin/sh -c '#!/bin/sh\nb' </dev/null\n" + siteScript
	in := inputsWith("a", "b")
	require.LessOrEqual(t, len(in.scriptAfter(in.UserData)(request{})), len(released))
}
