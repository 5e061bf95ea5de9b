// This file lets provisiond leave a kept machine to its timer.

package laptop

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheRunReturnsAndAKeptMachineEndsItself(t *testing.T) {
	onlyInFull(t)
	j := newJob(t, 1, 6*time.Hour)
	text, err := os.ReadFile(filepath.Join(j.dir, "provisiond.yaml"))
	require.NoError(t, err)
	j.write("provisiond.yaml", strings.Replace(string(text), "maxRestarts: 0", "keepFor: 90s", 1))
	s := j.begin()
	for _, command := range []string{"check", "plan"} {
		out, err := j.provisiond(command)
		require.NoError(t, err, out)
		require.Contains(t, out, "terminate themselves 7h2m0s after the run has begun")
	}
	require.True(t, j.onAll("touch /var/finish"))
	require.Zero(t, j.exitStatus(s))
	require.True(t, j.onAll("systemctl is-active swactor-timer"), "it is kept")
	await(t, "it powers off", j.cloud.All()[0].Machine.IsOff)
	j.requireSuccess(j.start(), "data\nstart\n")
}
