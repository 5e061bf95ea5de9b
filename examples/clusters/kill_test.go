//go:build unix

// This file kills the real program, and counts the machines at its provider.

package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const childVariable = "CLUSTERS_TEST_CHILD"

// TestMain lets the test binary play the program.
func TestMain(m *testing.M) {
	if os.Getenv(childVariable) != "" {
		main()
		return
	}
	os.Exit(m.Run())
}

// program is the service in a directory, over all its processes.
type program struct {
	t   *testing.T
	dir string
	cmd *exec.Cmd
	url string
}

func (p *program) start(latency time.Duration) {
	executable, err := os.Executable()
	require.NoError(p.t, err)
	p.cmd = exec.CommandContext(p.t.Context(), executable, "-dir", p.dir, "-listen", "127.0.0.1:0", "-rate", "500", "-latency", latency.String())
	p.cmd.Env, p.cmd.Stderr = append(os.Environ(), childVariable+"=1"), p.t.Output()
	out, err := p.cmd.StdoutPipe()
	require.NoError(p.t, err)
	require.NoError(p.t, p.cmd.Start())
	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(p.t, err)
	p.url = strings.TrimSpace(line)
}

func newProgram(t *testing.T) *program {
	p := &program{t: t, dir: t.TempDir()}
	t.Cleanup(func() {
		if p.cmd != nil && p.cmd.Process != nil && p.cmd.ProcessState == nil {
			t.Log("the end of the test has stopped the program:", p.cmd.Wait())
		}
	})
	return p
}

func (p *program) kill() {
	require.NoError(p.t, p.cmd.Process.Kill())
	require.EqualError(p.t, p.cmd.Wait(), "signal: killed")
}

func (p *program) request(method, target string) {
	req, err := http.NewRequestWithContext(p.t.Context(), method, p.url+"/"+target, nil)
	require.NoError(p.t, err)
	resp, err := http.DefaultClient.Do(req)
	require.NoError(p.t, err)
	defer resp.Body.Close()
	require.Equal(p.t, http.StatusAccepted, resp.StatusCode)
}

func (p *program) list() (clusters map[string]Summary) {
	resp, err := http.Get(p.url)
	require.NoError(p.t, err)
	defer resp.Body.Close()
	require.NoError(p.t, json.NewDecoder(resp.Body).Decode(&clusters))
	return clusters
}

func (p *program) count(state string) int {
	keys, err := cloud{dir: filepath.Join(p.dir, "cloud")}.machines(state)
	require.NoError(p.t, err)
	return len(keys)
}

func (p *program) await(what string, done func() bool) {
	p.t.Helper()
	for deadline := time.Now().Add(time.Minute); !done(); time.Sleep(10 * time.Millisecond) {
		require.True(p.t, time.Now().Before(deadline), "waited in vain for %s", what)
	}
}

// settle waits until the service and the provider both have just these clusters.
func (p *program) settle(want map[string]Summary) {
	p.t.Helper()
	p.await(fmt.Sprint(want), func() bool { return maps.Equal(want, p.list()) && p.count("running") == machinesOf(want) })
}

func TestSurvivesAKillDuringEachRequest(t *testing.T) {
	p := newProgram(t)
	for _, step := range []struct {
		method, target string
		want           map[string]Summary
		destroyed      int
	}{
		{"PUT", "a?size=3", map[string]Summary{"a": {Size: 3, Ready: 3}}, 0},
		{"PUT", "a?size=5", map[string]Summary{"a": {Size: 5, Ready: 5}}, 0},
		{"PUT", "b?size=1", map[string]Summary{"a": {Size: 5, Ready: 5}, "b": {Size: 1, Ready: 1}}, 0},
		{"PUT", "a?size=2", map[string]Summary{"a": {Size: 2, Ready: 2}, "b": {Size: 1, Ready: 1}}, 3},
		{"DELETE", "a", map[string]Summary{"b": {Size: 1, Ready: 1}}, 5},
		{"DELETE", "b", map[string]Summary{}, 6},
	} {
		// The provider acts but does not answer, so the kill is sure to come between a call and its result.
		p.start(time.Hour)
		before := p.count("running")
		p.request(step.method, step.target)
		p.await("the provider to act", func() bool { return p.count("running") != before })
		p.kill()

		p.start(0)
		p.settle(step.want)
		require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
		require.NoError(t, p.cmd.Wait())
		require.Equal(t, []int{machinesOf(step.want), step.destroyed}, []int{p.count("running"), p.count("destroyed")}, step)
	}
}

// The cluster only grows until it is deleted, so each machine beyond its last size would be a second rental.
func TestSurvivesKillsAtRandomMoments(t *testing.T) {
	const size = 20
	p := newProgram(t)
	killSoon := func() {
		time.Sleep(rand.N(40 * time.Millisecond))
		p.kill()
		p.start(5 * time.Millisecond)
	}
	p.start(5 * time.Millisecond)
	for n := 1; n <= size; n++ {
		p.request("PUT", fmt.Sprint("a?size=", n))
		killSoon()
	}
	p.settle(map[string]Summary{"a": {Size: size, Ready: size}})
	p.request("DELETE", "a")
	for range 5 {
		killSoon()
	}
	p.settle(map[string]Summary{})
	require.Equal(t, size, p.count("destroyed"))
}
