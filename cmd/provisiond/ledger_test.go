//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// logLine is a line of a JSON log.
type logLine struct {
	Time                                                     time.Time
	Level, Msg, Machine, Address, Agent, Image, Group, Error string
	Billed                                                   time.Duration
	PricePerHour                                             float64
}

// linesOf returns the lines of a JSON log that have a message. It skips what a command has printed.
func linesOf(t *testing.T, log, message string) (lines []logLine) {
	for text := range strings.Lines(log) {
		if strings.HasPrefix(text, "{") && strings.HasSuffix(text, "\n") {
			var line logLine
			require.NoError(t, json.Unmarshal([]byte(text), &line), text)
			if line.Msg == message {
				lines = append(lines, line)
			}
		}
	}
	return lines
}

// machineIDs returns the IDs of the machines that the provider has.
func (s *site) machineIDs() (ids []string) {
	for _, machine := range s.machines() {
		key, ok := provisioning.RunID("lab").ParseLabel(path.Base(machine))
		require.True(s.t, ok, machine)
		ids = append(ids, key.Token())
	}
	return ids
}

func idsOf(lines []logLine) (ids []string) {
	for _, line := range lines {
		ids = append(ids, line.Machine)
	}
	return ids
}

func (s *site) startWithJSONLog() {
	s.launch("run", "-log-format", "json")
	s.await("the service answers", func() bool { _, err := s.try("status"); return err == nil })
}

func TestTheLogHasOneLineForEachMachine(t *testing.T) {
	s := newSite(t)
	s.write(`providers: {here: {local: {}}}
systems: {git: {gitea: {url: "` + s.startIdleGitea() + `", scope: acme, tokenFile: token}}}
groups:
  ci:
    shape: {image: v1}
    command: [sh, -c, 'echo >` + s.dir + `/$AGENT_NAME; exec sleep 600']
    jobs: {labels: [linux], max: 1, warm: 1}
    capacity: {alternatives: [{name: spot, pricePerHour: 3600}]}
  worker: {count: 2, shape: {image: v1}, command: [sleep, "600"]}
`)
	s.startWithJSONLog()
	s.awaitMachines(3)
	rented := s.machineIDs()
	assert.Len(t, linesOf(t, strings.SplitAfter(s.log(), "\n")[0], "starting"), 1)
	status := s.run("status", "-check")
	for _, id := range rented {
		assert.Regexp(t, id+` +127\.[\d.]+ `, status)
	}

	s.edit("count: 2", "count: 1")
	s.run("reload")
	s.awaitMachines(2)
	require.NoError(t, s.service.Process.Signal(syscall.SIGTERM))
	require.NoError(t, s.service.Wait())
	s.launch("teardown", "-yes", "-log-format", "json") // without the service
	require.NoError(t, s.service.Wait())

	gone, cost := linesOf(t, s.log(), "MachineGone"), make(map[string]float64)
	require.ElementsMatch(t, rented, idsOf(gone))
	for _, line := range gone {
		assert.Equal(t, "v1", line.Image)
		assert.NotEmpty(t, line.Address)
		cost[line.Group] += line.Billed.Hours() * line.PricePerHour
		if line.Group == "ci" {
			assert.Regexp(t, "^ci-0-", line.Agent)
			assert.Equal(t, 3600.0, line.PricePerHour)
		}
	}
	assert.Empty(t, linesOf(t, s.log(), "Reaped"))

	t.Run("the manual's line of jq adds it up", func(t *testing.T) {
		if _, err := exec.LookPath("jq"); err != nil {
			t.Skip(err)
		}
		manual, err := os.ReadFile("../../docs/operate.md")
		require.NoError(t, err)
		command := regexp.MustCompile(`(?m)^ *(jq -Rn .*)$`).FindSubmatch(manual)
		require.NotNil(t, command)
		jq := exec.Command("sh", "-c", string(command[1]))
		jq.Stdin = strings.NewReader(s.log())
		out, err := jq.CombinedOutput()
		require.NoError(t, err, string(out))
		sum, err := strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
		require.NoError(t, err)
		assert.Positive(t, sum)
		assert.InDelta(t, cost["ci"], sum, 1e-6)
	})
}

func TestAForcedTeardownLogsEachMachineOnce(t *testing.T) {
	for _, store := range []string{"kept", "lost"} {
		t.Run("the store is "+store, func(t *testing.T) {
			s := newSite(t)
			s.write(twoWorkers)
			s.start()
			s.awaitMachines(2)
			rented := s.machineIDs()
			s.kill()
			if store == "lost" {
				require.NoError(t, os.Remove(filepath.Join(s.dir, "provisiond.state", storeName)))
			}
			gone := linesOf(t, s.run("teardown", "-force", "-yes", "-log-format", "json"), "MachineGone")
			require.ElementsMatch(t, rented, idsOf(gone))
			assert.Equal(t, "worker", gone[0].Group)
		})
	}
}

func TestLogFlags(t *testing.T) {
	s := newSite(t)
	s.write(twoWorkers)
	s.launch("run", "-log-format", "logfmt", "-log-level", "debug")
	s.awaitMachines(2)
	_, metrics := s.get("/metrics", strings.TrimSpace(s.lines("provisiond.state/page-password")[0]))
	assert.Contains(t, metrics, `provisioning_machine_seconds_total{alternative="",group="worker"} `)
	assert.Contains(t, metrics, `provisioning_build_info{goversion="go`)
	assert.Contains(t, s.run("status", "-json"), `"version": "provisiond `)
	s.run("teardown", "-yes")
	assert.Contains(t, s.log(), " level=DEBUG msg=Reaped node=worker-0 ")
	assert.Contains(t, s.log(), " level=INFO msg=UpdateAccepted ")

	failure := linesOf(t, s.refuses("run", "-config", "none.yaml", "-log-format", "json", "-log-level", "warn"), "the command has failed")
	require.Len(t, failure, 1)
	assert.Contains(t, failure[0].Error, "none.yaml")
	for _, flag := range []string{"-log-format", "-log-level"} {
		out, err := s.try("run", flag, "loud")
		assert.EqualError(t, err, "exit status 2")
		assert.Contains(t, out, flag+": write ")
	}
}

// captureLog is only for tests that are not parallel.
func captureLog(t *testing.T) *bytes.Buffer {
	log, before := new(bytes.Buffer), slog.Default()
	slog.SetDefault(slog.New(slog.NewJSONHandler(log, nil)))
	t.Cleanup(func() { slog.SetDefault(before) })
	return log
}

func TestOnlyAnUpdateThatAnEditCausesIsNews(t *testing.T) {
	log := captureLog(t)
	logEvent(provisioning.Event{Kind: provisioning.EventUpdateAccepted, Group: "ci", Reason: "ci: count 0 -> 3"}, "")
	assert.Empty(t, log.String())
	logEvent(provisioning.Event{Kind: provisioning.EventUpdateAccepted, Reason: "ci: image v1 -> v2"}, "")
	assert.Len(t, linesOf(t, log.String(), "UpdateAccepted"), 1)
}

// forgetfulScaler can lose the name of an agent before its machine is gone, as a scaler for Slurm does.
type forgetfulScaler struct{ name *string }

func (forgetfulScaler) DrainNode(context.Context, provisioning.DrainNodeRequest) error { return nil }

func (s forgetfulScaler) AgentName(provisioning.ExternalKey) string { return *s.name }

func (s forgetfulScaler) Serve(ctx context.Context, _ *provisioning.Controller) { <-ctx.Done() }

func TestTheLedgerGoesOnFromOneControllerToTheNext(t *testing.T) {
	log := captureLog(t)
	synctest.Test(t, func(t *testing.T) {
		var l ledger
		var store fakebackend.Store
		registry, fake, name := prometheus.NewPedanticRegistry(), fakebackend.New(fakebackend.Config{}), "cpu7"
		registry.MustRegister(&l)
		seconds := func() float64 {
			families, err := registry.Gather()
			require.NoError(t, err)
			require.Len(t, families[0].Metric, 1)
			return families[0].Metric[0].Counter.GetValue()
		}
		lead := func(count int, story func(*provisioning.Controller)) {
			groups := []provisioning.NodeGroupSpec{{GroupID: "w", Count: count}}
			c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: fake, Store: &store,
				Shape: provisioning.ClusterShape{RunID: "run", Groups: groups}, OnEvent: func(e provisioning.Event) { l.record(e, nil) },
				Tenants: map[provisioning.NodeGroupID]provisioning.Tenant{"w": forgetfulScaler{&name}}})
			require.NoError(t, err)
			l.open(c, groups)
			go c.Run(t.Context())
			story(c)
			_, err = c.Close(t.Context())
			require.NoError(t, err)
			l.close()
		}

		lead(1, func(c *provisioning.Controller) {
			time.Sleep(time.Hour)
			assert.Equal(t, 3600.0, seconds(), "a machine counts while it runs")
			require.NoError(t, c.SetMemos(t.Context(), provisioning.Record{Key: "agents/w/w-0-1-tag",
				Value: []byte(`{"key":{"run":"run","node":"w-0","attempt":1},"name":"cpu7"}`)}))
		})
		name = ""
		time.Sleep(time.Hour)
		assert.Equal(t, 3600.0, seconds(), "a standby leaves the count to the leader")
		lead(1, func(c *provisioning.Controller) {
			time.Sleep(time.Hour)
			require.NoError(t, c.Teardown(t.Context()))
			time.Sleep(time.Hour)
			assert.Equal(t, 7200.0, seconds())
		})
		gone := linesOf(t, log.String(), "MachineGone")
		require.Len(t, gone, 1)
		assert.Equal(t, "cpu7", gone[0].Agent)
		assert.Equal(t, 3*time.Hour, gone[0].Billed)
	})
}
