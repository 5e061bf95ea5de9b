//go:build linux || darwin

package cli

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/examples/sshfleet/internal/driving"
	"github.com/swactor/provisioning/fakebackend"
)

func TestCommandsAskARunningController(t *testing.T) {
	dir, err := os.MkdirTemp("", "c") // t.TempDir is too long for the path of a socket
	require.NoError(t, err)
	defer os.RemoveAll(dir)
	write := func(name, groups string) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, []byte("groups: "+groups), 0o600))
		return path
	}
	program := Program{Dir: dir, Commands: map[string]func(*Command, []string) error{"plan": Plan, "status": Status, "explain": Explain}}
	run := func(args ...string) string {
		var out strings.Builder
		program.Run(args, &out, &out, nil)
		return out.String()
	}
	awaitStatus := func(text string) {
		require.Eventually(t, func() bool { return strings.Contains(run("status"), text) }, time.Minute, 10*time.Millisecond, text)
	}
	options := &driving.Options{Shape: write("fleet.yaml", "[{groupId: w, count: 2}]"), Page: ":0"}
	require.Contains(t, run("plan", "-shape", options.Shape), "the plan for a new fleet")

	log, err := os.Create(filepath.Join(dir, "log"))
	require.NoError(t, err)
	defer log.Close()
	controller := driving.Program{Dir: dir, Out: log, Errs: log}
	ctl, err := driving.Open(controller, options)
	require.NoError(t, err)
	defer ctl.Close()
	ended := make(chan error, 1)
	go func() {
		ended <- ctl.Drive(provisioning.ControllerConfig{Backend: fakebackend.New(fakebackend.Config{})})
	}()
	awaitStatus("generation 1: converged, 2 of 2 ready")

	_, err = driving.Open(controller, options)
	require.ErrorContains(t, err, "a controller is running in this directory")
	socket, err := os.Stat(filepath.Join(dir, "control.sock"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), socket.Mode().Perm())
	require.Contains(t, run("explain", "w-1"), "w-1: ready")
	require.Equal(t, "fleet: no slot \"w-2\"\n", run("explain", "w-2"))
	require.Regexp(t, `insert +w-2\nreplace +w-0\nreplace +w-1\n`, run("plan", "-shape", write("other.yaml", "[{groupId: w, count: 3, shape: {image: v2}}]")))

	logged, err := os.ReadFile(log.Name())
	require.NoError(t, err)
	response, err := http.Get(regexp.MustCompile(`http://127\.0\.0\.1:\d+/`).FindString(string(logged)) + "metrics")
	require.NoError(t, err)
	defer response.Body.Close()
	metrics, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Contains(t, string(metrics), "\nprovisioning_slots_ready 2\n")

	write("fleet.yaml", "[{groupId: w, cuont: 9}]")
	awaitStatus("cuont")
	require.Contains(t, run("status"), "generation 1: converged, 2 of 2 ready")

	_, err = driving.Teardown(t.Context(), dir, io.Discard)
	require.NoError(t, err)
	require.NoError(t, <-ended)
	require.Contains(t, run("status"), "no controller is running")
}
