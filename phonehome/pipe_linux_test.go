//go:build scripts

package phonehome

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// The user has an ID of its own, so that no other process shares its allowance.
func TestLargePipesLeaveRoomInTheAllowanceOfTheirUser(t *testing.T) {
	needRoot(t)
	t.Parallel()
	source, err := os.ReadFile("scripts/relay.sh")
	require.NoError(t, err)
	setting, err := os.ReadFile("/proc/sys/fs/pipe-user-pages-soft")
	require.NoError(t, err)
	pages, err := strconv.Atoi(strings.TrimSpace(string(setting)))
	require.NoError(t, err)
	allowance := pages * os.Getpagesize() >> 20
	if allowance < 64 || allowance > 512 {
		t.Skipf("the allowance is %d MiB, which is far from the default", allowance)
	}
	// The first program holds all but 40 MiB. Each machine then prints the size of its pipe, and keeps it while the next runs.
	const hold = `$^F = 9999; pipe $r[$_], my $w and fcntl $r[$_], 1031, 1 << 20 or die $! for 1 .. shift; exec @ARGV`
	const machines = `
		machine() { true | { enlarge_pipe; command perl -le 'print fcntl STDIN, 1032, 0'; [ $1 = 1 ] || machine $(($1 - 1)); }; }
		machine 10`
	for _, missing := range []string{"perl", "python3"} {
		cmd := exec.Command("perl", "-e", hold, strconv.Itoa(allowance-40), "sh", "-c", string(source)+missing+"() { return 127; }"+machines)
		cmd.Dir, cmd.Env = "/", []string{"PATH=/usr/bin:/bin"}
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uint32(1<<24 + os.Getpid()), Gid: 65534}}
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", out)
		require.Equal(t, strings.Repeat("1048576\n", 8)+strings.Repeat("65536\n", 2), string(out), "without %s", missing)
	}
}
