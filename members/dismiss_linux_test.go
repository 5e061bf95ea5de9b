//go:build scripts

package members

import (
	"context"
	"fmt"
	"os/exec"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The timer of an interval ends just as SIGTERM arrives. In some of these tries bash loses its status, and a script that
// waited for it would never pass the signal on.
func TestBashQuitsAlthoughItsTimerEndsWithTheSignal(t *testing.T) {
	dismiss := regexp.MustCompile(`(?ms)^dismiss\(\) \{.*?^\}`).FindString(script)
	require.NotEmpty(t, dismiss)
	const story = `
		runs() { kill -0 "$1"; }
		trap 'on_term=; dismiss "$timer"; kill -9 "$command"; exit 0' TERM
		sleep 100 & command=$!
		sleep 100 & timer=$!
		echo "$timer"
		wait "$timer"
		while :; do sleep 0.01; done`
	for range 100 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		bash := exec.CommandContext(ctx, "bash", "--posix", "-c", dismiss+story)
		out, err := bash.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, bash.Start())
		var timer int
		_, err = fmt.Fscan(out, &timer)
		require.NoError(t, err)
		time.Sleep(20 * time.Millisecond) // bash is probably in wait by then
		require.NoError(t, syscall.Kill(timer, syscall.SIGKILL))
		require.NoError(t, bash.Process.Signal(syscall.SIGTERM))
		require.NoError(t, bash.Wait())
	}
}
