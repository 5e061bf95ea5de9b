package phonehome

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/fixedtimer"
)

// A local machine runs only Config.Script, and would otherwise power its host off.
func TestOnlyAProviderAddsATimer(t *testing.T) {
	plain, timed := provisioning.CreateLeaseRequest{}, provisioning.CreateLeaseRequest{EndAfter: time.Hour}
	assert.Equal(t, Config{}.Script(plain), Config{}.Script(timed))
	assert.Empty(t, Timer(plain, "true"))
	assert.NotEmpty(t, Timer(timed, "true"))
}

func TestTheTimerCountsItsSleeps(t *testing.T) {
	for name, c := range map[string]struct{ state, request, during, want string }{
		"the first boot":            {want: "100"},
		"a request":                 {request: "300 1\n", want: "300"},
		"a shorter one in place":    {request: "60 1\n0 7\n", want: "60"},
		"a renewal":                 {request: "60 1\n", during: `echo 60 2 >$d/.swactor-timer`, want: "80"},
		"a job that deletes it":     {request: "60 1\n", during: `rm $d/.swactor-timer`, want: "60"},
		"a reboot":                  {state: "35 9 60.1\n", request: "60 1\n", want: "35"},
		"a boot after the end":      {state: "-5 9 60.1\n", request: "60 1\n", want: "600"},
		"a state lost in a cut":     {request: "900 1\n", state: "\x00\x00", want: "900"},
		"a request that is no time": {request: "a[0] 1\n", want: "100"},
		"one of no seconds":         {request: "0 1\n", want: "100"},
		"one that is cut off":       {request: "6", want: "100"},
	} {
		for _, shell := range []string{"sh", "bash"} {
			dir := t.TempDir()
			require.NoError(t, os.WriteFile(dir+".timer", []byte(c.state), 0o600))
			require.NoError(t, os.WriteFile(filepath.Join(dir, ".swactor-timer"), []byte(c.request), 0o600))
			const settings = `d=$0 during=$1 left=100 slept=0
				sleep() { [ $((slept += $1)) != 20 ] || eval "$during"; }
				end() { echo $slept; exit; }
				`
			out, err := exec.Command(shell, "-c", settings+shortTimer, dir, c.during).Output()
			require.NoError(t, err, name)
			assert.Equal(t, c.want, strings.TrimSpace(string(out)), "%s in %s", name, shell)
		}
	}
}

func TestAFixedTimerTakesTheRoomOfATasksTimer(t *testing.T) {
	var fixed provisioning.CreateLeaseRequest
	fixed.Spec.Boot.Env = fixedtimer.With(nil, time.Hour)
	ofTask := provisioning.CreateLeaseRequest{EndAfter: time.Hour}
	assert.Equal(t, Config{}.Script(ofTask), Config{}.Script(fixed))
	assert.Len(t, Timer(fixed, "true"), len(Timer(ofTask, "true")))
	assert.NotContains(t, Timer(fixed, "true"), "/phonehome-", "the script of members looks there")
	assert.LessOrEqual(t, len(Timer(ofTask, "true")), 577, "it is longer than in release ddca8b1e")
}
