//go:build scripts

// This test runs all parts together, with the real scripts, curl and TLS.

package service_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
	"github.com/swactor/provisioning/service"
)

// registry is a job system without jobs. An agent is online while the directory has a file of its name.
type registry string

func (r registry) Survey(context.Context) (agents.Survey, error) {
	survey := agents.Survey{Agents: map[string]agents.State{}}
	files, err := os.ReadDir(string(r))
	for _, file := range files {
		survey.Agents[file.Name()] = agents.Idle
	}
	return survey, err
}

func (r registry) Enroll(context.Context, string) (map[string]string, error) {
	return map[string]string{"TOKEN": "token-of-enroll", "REGISTRY": string(r)}, nil
}

func (r registry) Drain(context.Context, string) error { return nil }

func (r registry) Remove(_ context.Context, name string) error {
	return os.RemoveAll(filepath.Join(string(r), name))
}

type unlimited struct{}

func (unlimited) Wait(context.Context) error { return nil }

// Two runs, which both have a group "w", share a URL. The first has two providers.
func TestTwoRunsAtOneURL(t *testing.T) {
	// No other process uses this address, so none can take the port between two runs of the server.
	probe, err := net.Listen("tcp", fmt.Sprintf("127.0.%d.3:0", os.Getpid()%256))
	require.NoError(t, err)
	require.NoError(t, probe.Close())
	server := service.Server{Addr: probe.Addr().String()}
	home, tlsConfig, err := phonehome.OpenIdentity(t.TempDir(), "https://"+server.Addr+"/home", false)
	require.NoError(t, err)
	server.TLS, home.Interval, home.BootLogs = tlsConfig, time.Second, true

	var backends phonehome.Backends
	var scalers []*agents.Scaler
	var dirs []string
	var record strings.Builder // of the events and the journals
	var recording sync.Mutex
	note := writer(func(text string) { recording.Lock(); defer recording.Unlock(); record.WriteString(text) })
	configure := func(run p.RunID, commands map[p.NodeGroupID]string) p.ControllerConfig {
		providers := p.ByProvider{}
		config := p.ControllerConfig{Backend: providers, Store: new(fakebackend.Store), Shape: p.ClusterShape{RunID: run}, Journal: note,
			OnEvent: func(e p.Event) { note(e.String()) }, Retry: p.RetryPolicy{EndpointProbeInterval: 100 * time.Millisecond}}
		for group, command := range commands {
			dir := t.TempDir()
			provider, err := localmachine.New(localmachine.Config{Dir: dir, Script: home.Script})
			require.NoError(t, err)
			backend, err := phonehome.New(provider, home)
			require.NoError(t, err)
			scaler, err := agents.New(agents.Config{Group: group, System: registry(t.TempDir()), Max: 1, Warm: 1, Interval: 300 * time.Millisecond})
			require.NoError(t, err)
			require.NoError(t, scaler.SetSecrets(map[string]string{"KEY": "key-of-the-group"}))
			providers[p.ProviderKind(group)] = p.RateLimited(backend, unlimited{})
			config.Shape.Groups = append(config.Shape.Groups, p.NodeGroupSpec{GroupID: group, Provider: p.ProviderKind(group), Boot: agents.Boot("sh", "-c", command)})
			config, backends, scalers, dirs = scaler.Configure(config), append(backends, backend), append(scalers, scaler), append(dirs, dir)
		}
		return service.Safe(config)
	}
	giveUp := filepath.Join(t.TempDir(), "give-up")
	labConfig := configure("lab", map[p.NodeGroupID]string{
		"w":    `echo hello; [ "$KEY" ] && touch "$REGISTRY/$AGENT_NAME"; exec sleep 600`,
		"mute": `echo "cannot connect with $TOKEN"; until [ -e ` + giveUp + ` ]; do sleep 0.2; done; exit 1`,
	})
	lab, err := p.NewController(labConfig)
	require.NoError(t, err)
	trial, err := p.NewController(configure("trial", map[p.NodeGroupID]string{"w": `echo "fatal: $TOKEN, $KEY" >&2; exit 3`}))
	require.NoError(t, err)
	machines := service.Machines(backends, scalers...)

	ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
	defer stop()
	labCtx, restart := context.WithCancel(ctx)
	defer restart()
	ended := make(chan error, 2)
	go func() { ended <- server.Run(labCtx, lab, machines, nil) }()
	go func() { ended <- trial.Run(ctx) }()
	await := func(holds func() bool) { t.Helper(); require.Eventually(t, holds, time.Minute, 20*time.Millisecond) }
	keyOf := func(c *p.Controller, node p.LogicalNodeID) (key p.ExternalKey) {
		await(func() bool {
			n, exists := c.Driver().Node(node)
			key = p.ExternalKey{Run: c.Status().RunID, Node: node, Attempt: n.Attempt}
			return exists && n.Attempt != 0
		})
		return key
	}
	exits, good, mute := keyOf(trial, "w-0"), keyOf(lab, "w-0"), keyOf(lab, "mute-0")

	await(func() bool {
		billed := trial.Billed()
		return trial.BootLog(exits) != "" && (len(billed) == 0 || billed[0].Key != exits)
	})
	require.Contains(t, trial.BootLog(exits), "fatal: [$TOKEN], [$KEY]\n")
	require.NoError(t, trial.Teardown(ctx))
	await(func() bool { return strings.Contains(lab.BootLog(mute), "cannot connect with [$TOKEN]\n") })
	await(func() bool {
		n, _ := lab.Driver().Node(good.Node)
		return n.Record.Ready && !n.Record.Unproven && lab.BootLog(good) == ""
	})

	restart()
	require.NoError(t, <-ended)
	require.Len(t, lab.Billed(), 2)
	lab, err = p.NewController(labConfig)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(giveUp, nil, 0o600)) // or its drain would wait for OfflineTime
	server.Teardown = true
	require.NoError(t, server.Run(ctx, lab, machines, nil))
	stop()
	require.NoError(t, <-ended)

	for _, dir := range dirs {
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left)
	}
	require.Contains(t, lab.BootLog(mute), "cannot connect with [$TOKEN]\n")
	require.Empty(t, lab.BootLog(good))
	recording.Lock()
	defer recording.Unlock()
	require.Contains(t, record.String(), "status 3")
	require.NotRegexp(t, `token-of-enroll|key-of-the-group|\[\$TOKEN`, record.String())
}

type writer func(string)

func (w writer) Write(text []byte) (int, error) { w(string(text)); return len(text), nil }
