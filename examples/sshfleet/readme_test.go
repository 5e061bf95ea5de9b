//go:build linux

package main

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
	"github.com/swactor/provisioning/examples/sshfleet/internal/leftover"
	"github.com/swactor/provisioning/examples/sshfleet/internal/shapefile"
)

func TestMain(m *testing.M) { os.Exit(leftover.Run(m)) }

// The example files are valid, except that the keys named in them do not exist.
func TestExampleFiles(t *testing.T) {
	_, err := shapefile.Read("fleet.yaml")
	require.NoError(t, err)
	_, err = inventory.Read("hosts.yaml")
	require.Error(t, err)
	for fault := range strings.Lines(err.Error()) {
		require.Contains(t, fault, "no such file")
	}
}

// TestReadmeWalk runs the commands of the quick start in the README. Only the
// build command is changed: it finds the source here and writes the program to
// a temporary directory.
func TestReadmeWalk(t *testing.T) {
	source, err := os.Getwd()
	require.NoError(t, err)
	readme, err := os.ReadFile("README.md")
	require.NoError(t, err)
	walk, rest, found := strings.Cut(string(readme), "\n## Use your own hosts\n")
	require.True(t, found)
	require.NotContains(t, rest, "```sh\n")
	script := "set -eu\n"
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(walk, -1) {
		script += block[1]
	}
	build, enter := "go build -o sshfleet .\n", "cd examples/sshfleet\n"
	require.Contains(t, script, enter+build)
	script = strings.Replace(script, build, "go build -C '"+source+"' -o \"$PWD/sshfleet\" .\n", 1)

	dir, err := os.MkdirTemp("", "w") // t.TempDir is too long for the path of a socket
	require.NoError(t, err)
	here := filepath.Join(dir, "examples", "sshfleet")
	require.NoError(t, os.MkdirAll(here, 0o700))
	for _, name := range []string{"playground.sh", "fleet.yaml"} {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(filepath.Join(here, name), text, 0o700))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", script)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "PORT="+freePorts(t))
	// Use a new process group, so that all processes can be killed together.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = time.Second
	t.Cleanup(func() { // after a failure
		syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		end := exec.Command("sh", "-c", "./sshfleet teardown -hosts playground/hosts.yaml; ./playground.sh stop")
		end.Dir = here
		end.Run()
		os.RemoveAll(dir)
	})
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	require.NoError(t, err)
	for _, line := range []string{
		`(?m)^host4 +none$`,
		`converged, 3 of 3 ready`,
		`generation 2: converged, 2 of 2 ready`,
		`(?m)^No machines are left in .sshfleet.$`,
		`(?s)host1 +none\nhost2 +none\nhost3 +none\nhost4 +none\n$`,
	} {
		require.Regexp(t, line, string(out))
	}
	held := regexp.MustCompile(`(?m)^host[1-4] +held +\S+-\d, .* this fleet$`).FindAllString(string(out), -1)
	require.Len(t, held, 3+2+2)
	require.Equal(t, held[3:5], held[5:], "the claims before and after kill -9")
	left, err := os.ReadDir(here)
	require.NoError(t, err)
	require.Len(t, left, 2, "only the copied files")
}

// freePorts returns the first of four consecutive free ports.
func freePorts(t *testing.T) string {
	for first := 20000; first < 30000; first += 4 {
		free := true
		for i := range 4 {
			l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(first+i)))
			if err != nil {
				free = false
				break
			}
			require.NoError(t, l.Close())
		}
		if free {
			return strconv.Itoa(first)
		}
	}
	require.Fail(t, "no free ports")
	return ""
}
