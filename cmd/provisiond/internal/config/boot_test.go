package config

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/agents/slurm"
	githubprovisioning "github.com/swactor/provisioning/contrib/github"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func TestBootOfAgents(t *testing.T) {
	bootOf := func(system, jobs, more string) provisioning.BootSpec {
		return parsed(t, head+"systems: {s: {"+system+"}}\ngroups: {g: {jobs: {max: 1, "+jobs+"}"+more+"}}").Groups[0].Spec.Boot
	}
	require.Equal(t, slurm.Boot(), bootOf("slurm: {}", "node: CPUs=1", ""))
	require.Equal(t, gitea.Boot(), bootOf(giteaSystem, "labels: [a]", ""))

	want := githubprovisioning.Boot("")
	want.Env[phonehome.UserVariable] = "runner"
	require.Equal(t, want, bootOf(githubSystem, "labels: [a]", ""))
	want.Env[phonehome.UserVariable] = "ci"
	require.Equal(t, want, bootOf(githubSystem, "labels: [a]", ", env: {PHONEHOME_USER: ci}"))

	want = agents.Boot("start", "-v")
	want.Env[agents.ProbeVariable] = slurm.Probe
	require.Equal(t, want, bootOf("slurm: {}", "node: CPUs=1", ", command: [start, -v]"))
}

// A group may have filled what release 19ca36e9 left of the 4,048 characters of vast.ai.
func TestStartScriptsDoNotGrow(t *testing.T) {
	for kind, released := range map[SystemKind]int{Gitea: 3181, GitHub: 3176, Slurm: 2784} {
		script := phonehome.Config{}.Script(provisioning.CreateLeaseRequest{Spec: provisioning.LogicalNodeSpec{Boot: agentBoot(kind, nil)}})
		require.LessOrEqual(t, len(script), released, kind)
	}
}

// The program of a fixed group is an ordinary one. It runs after both kinds of user data, and its node
// becomes ready only after the ready command has succeeded.
func TestFixedGroupOnLocalMachines(t *testing.T) {
	dir := t.TempDir()
	order := filepath.Join(dir, "order")
	write(t, dir, "all.sh", "\ufeff#!/bin/sh\r\necho 'all' >>"+order+"\r\n")
	write(t, dir, "group.sh", "#!/usr/bin/env sh\necho \"it's the group\" >>"+order+"\n")
	f, err := Read(write(t, dir, "p.yaml", strings.ReplaceAll(`
run: test
home: {url: "http://127.0.0.1:8443"}
providers: {here: {local: {}, userDataFile: all.sh}}
groups:
  plain: {count: 1, command: [sleep, "600"], userDataFile: /dev/null}
  probed:
    count: 1
    userDataFile: group.sh
    command: [sh, -c, 'echo "$WORD" >>ORDER; exec sleep 600']
    readyCommand: [sh, -c, "grep -q program ORDER && echo 'probe' >>ORDER && [ $(grep -c probe ORDER) = 2 ]"]
    env: {WORD: program}
`, "ORDER", order)))
	require.NoError(t, err)
	_, err = f.Providers["here"].Open(t.Context(), Site{})
	require.ErrorContains(t, err, "p.yaml:6: groups.plain.userDataFile: must be a shell script")
	f, err = Parse([]byte(strings.Replace(string(f.Text), ", userDataFile: /dev/null", "", 1)), f.Path)
	require.NoError(t, err)

	routes := http.NewServeMux()
	server := httptest.NewServer(routes)
	defer server.Close()
	home := phonehome.Config{URL: server.URL + "/home", Secret: []byte(strings.Repeat("s", 32)), Interval: 50 * time.Millisecond}
	provider, err := f.Providers["here"].Open(t.Context(), Site{Dir: filepath.Join(dir, "machines"), Script: home.Script})
	require.NoError(t, err)
	backend, err := phonehome.New(provider, home)
	require.NoError(t, err)
	routes.Handle("/", backend)
	keeper, err := members.New(*f.Groups[0].Members, *f.Groups[1].Members)
	require.NoError(t, err)
	routes.Handle("/home/members", keeper.Handler(backend.Authenticate))
	controller, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: provisioning.ByProvider{"here": backend}, Store: provisioning.NoStore, Shape: f.Shape()}))
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- controller.Run(ctx) }()
	require.Eventually(t, func() bool { return controller.Status().Ready == 2 }, time.Minute, 20*time.Millisecond)
	lines, err := os.ReadFile(order)
	require.NoError(t, controller.Teardown(ctx))
	cancel()
	require.NoError(t, <-ended)

	require.NoError(t, err)
	require.Equal(t, 2, strings.Count(string(lines), "all\n"))
	require.Equal(t, "it's the group\nprogram\nprobe\nprobe\n", strings.ReplaceAll(string(lines), "all\n", ""))
}
