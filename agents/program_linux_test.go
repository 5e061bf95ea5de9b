//go:build scripts

package agents_test

import (
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/pool"
)

// deploy ships an agent that notes what the setup has built. The setup notes that it has run, and exits with the status.
func (f *localFarm) deploy(version, status string) {
	const agent = `#!/bin/sh
[ "$PWD" = "$SWACTOR_FILES" ] && [ ! -e .env ] && cat built >>"$SPOOL/started" || exit 9
echo idle >"$SPOOL/agents/$AGENT_NAME"
exec sleep 600`
	boot, err := f.scaler.Ship(agents.Boot("./agent"), agents.Program{
		Files: fstest.MapFS{"agent": {Data: []byte(agent), Mode: 0o755}, "src/it's": {Data: []byte(version + "\n"), Mode: 0o644}, ".env": {}},
		Setup: []string{"sh", "-c", `tee built <"src/it's" >>"$SPOOL/setups"; exit ` + status},
	})
	require.NoError(f.t, err)
	boot.Env["SPOOL"] = string(f.system)
	group := p.NodeGroupSpec{GroupID: "w", Boot: boot, Rollout: p.Rollout{Surge: 1, HaltAfter: 1}}
	require.NoError(f.t, f.scaler.SetGroup(f.ctx, f.controller.Update, group))
}

func (f *localFarm) noted(name string) []string {
	text, err := os.ReadFile(f.system.path(name))
	require.NoError(f.t, err)
	return strings.Fields(string(text))
}

func TestFilesSurviveBadTransfersAndABadSetupHalts(t *testing.T) {
	t.Parallel()
	var downloads atomic.Int32
	f := startLocalFarm(t, agents.Config{Max: 1, Warm: 1}, func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			var nth int32
			if r.PostFormValue("install") == "files" {
				nth = downloads.Add(1)
			}
			switch nth {
			case 1:
				w.WriteHeader(http.StatusServiceUnavailable)
			case 2:
				w.Header().Set("Content-Length", "1000")
				w.Write([]byte("cut"))
			case 3:
				w.Write([]byte("damaged"))
			default:
				next.ServeHTTP(w, r)
			}
		})
	})
	defer f.tearDown()
	f.deploy("v1", "0")
	f.await("the agent is up", func() bool { return f.scaler.Stats().Idle == 1 && f.controller.Status().Converged })
	require.EqualValues(t, 4, downloads.Load())
	require.NotContains(t, f.events.String(), "Failed")

	f.deploy("v2", "7")
	f.await("the rollout halts", func() bool { return strings.Contains(f.events.String(), "RolloutHalted") })
	require.Contains(t, f.events.String(), "status 7")
	require.Equal(t, []string{"v1", "v2"}, f.noted("setups"))
	require.Equal(t, []string{"v1"}, f.noted("started"))
}

func TestAMachineOfTheReserveRunsItsSetupOnce(t *testing.T) {
	t.Parallel()
	f := startLocalFarm(t, agents.Config{Max: 2, Warm: 1, Reserve: 1}, unchanged)
	defer f.tearDown()
	f.deploy("v1", "0")
	f.await("a machine is stopped", func() bool { return f.scaler.Stats().Stopped == 1 })
	require.NoError(t, f.scaler.Resize(pool.Size{Max: 2, Warm: 2}))
	f.await("both agents are up", func() bool { return f.scaler.Stats().Idle == 2 })
	require.Equal(t, []string{"v1", "v1"}, f.noted("setups"))
	require.Equal(t, []string{"v1", "v1"}, f.noted("started"))
}
