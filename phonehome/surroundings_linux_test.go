//go:build scripts

package phonehome

import (
	"testing"

	"github.com/stretchr/testify/require"
)

// From Slurm 25.11.3 on, a slurmd that finds INVOCATION_ID takes the cgroup of cloud-init's unit for its own.
// It cannot divide a cgroup that has other processes, and exits.
func TestTheAgentInheritsOnlyDeliberateSettings(t *testing.T) {
	const caller = `export INVOCATION_ID=0123 NOTIFY_SOCKET=/run/notify SUDO_USER=admin ftp_proxy=of-the-image && umask 077 &&
ulimit -S -n 200 && ulimit -S -s 16000 && ulimit -S -t 500 && ulimit -H -t 900 && exec 7</dev/null && `
	const agent = `exec >life; echo "[$INVOCATION_ID$SUDO_USER]" $NOTIFY_SOCKET $ftp_proxy $(umask) $(ulimit -n) $(ulimit -s) $(ulimit -t)
[ ! -e /proc/self/fd/7 ] || echo a descriptor is open; exit 7`
	t.Parallel()
	inEachShell(t, func(t *testing.T, image setting) {
		image.prepare = caller + image.prepare
		boot := script(agent)
		boot.Env["NOTIFY_SOCKET"] = "of-the-group"
		s := newServiceIn(t, image, boot)
		s.until(s.failed)
		require.Equal(t, "[] of-the-group of-the-image 0077 1024 16000 900\n", s.life())
	})
}
