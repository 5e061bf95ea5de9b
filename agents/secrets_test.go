package agents_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// overhear returns all that the service answers to its machines from now on.
func (w *world) overhear() *jobworld.Buffer {
	answers, routes := new(jobworld.Buffer), w.Process().Routes
	w.Process().Routes = http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		routes.ServeHTTP(answer, r)
		answers.Write(answer.Body.Bytes())
		to.Write(answer.Body.Bytes())
	})
	return answers
}

func TestSecretsReachOnlyTheAgent(t *testing.T) {
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		answers, secrets := w.overhear(), map[string]string{"MUNGE_KEY": "first-secret"}
		require.NoError(t, w.Process().Scaler.SetSecrets(secrets))
		secrets["MUNGE_KEY"] = "second-secret" // the scaler has a copy
		for name, value := range map[string]string{"bad-secret": "", "AGENT_NAME": "bad-secret", "KEY": "bad-secret\x00"} {
			err := w.Process().Scaler.SetSecrets(map[string]string{name: value})
			require.ErrorIs(t, err, p.ErrInvalidConfig)
			require.NotContains(t, err.Error(), "-secret")
		}
		w.submit(1, time.Hour)
		w.run(3 * time.Minute)
		require.NoError(t, w.Process().Scaler.SetSecrets(secrets))
		w.submit(1, time.Hour)
		w.run(3 * time.Minute)
		require.Regexp(t, `(?s)export MUNGE_KEY='first-secret'.*export MUNGE_KEY='second-secret'`, answers.String())
		require.Len(t, w.Hosts, 2, "a new secret replaces no machine")
		require.NotContains(t, w.journal.String(), "-secret")
		for record, err := range w.Store.Load(t.Context()) {
			require.NoError(t, err)
			require.NotContains(t, string(record.Value), "-secret")
		}
	})
}

func TestASecretDoesNotOverrideEnroll(t *testing.T) {
	inWorld(t, agents.Config{Max: 1}, func(w *world) {
		require.NoError(t, w.Process().Scaler.SetSecrets(map[string]string{"TOKEN": "mine"}))
		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		require.ErrorContains(t, w.stats().Err, "the job system and the group's secrets both set TOKEN")
		require.NoError(t, w.Process().Scaler.SetSecrets(nil))
		w.run(10 * time.Minute)
		require.Equal(t, 1, w.Done)
	})
}

// withVariable is a job system whose Enroll sets one more variable to 1.
type withVariable struct {
	agents.System
	variable string
}

func (s withVariable) Enroll(ctx context.Context, name string) (map[string]string, error) {
	variables, err := s.System.Enroll(ctx, name)
	variables[s.variable] = "1"
	return variables, err
}

func TestASecretOverridesADefaultOfEnroll(t *testing.T) {
	const name = "ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE"
	inWorld(t, agents.Config{Max: 2}, func(w *world) {
		w.Scaler.System = withVariable{w.System, name}
		w.restart()
		answers := w.overhear()
		w.submit(1, time.Hour)
		w.run(3 * time.Minute)
		require.NoError(t, w.Process().Scaler.SetSecrets(map[string]string{name: "0"}))
		w.submit(1, time.Hour)
		w.run(3 * time.Minute)
		require.NoError(t, w.stats().Err)
		require.Regexp(t, "(?s)export "+name+"='1'.*export "+name+"='0'", answers.String())
	})
}

func TestWhichAgentsLeaveALog(t *testing.T) {
	for name, c := range map[string]struct {
		image string
		jobs  int
		crash bool
		want  bool
	}{
		"it exits at once":                {image: "exits 0", want: true},
		"it never connects":               {image: "mute", want: true},
		"it crashes before its first job": {image: "v1", crash: true, want: true},
		"it crashes after a job":          {image: "v1", jobs: 1, crash: true},
		"it works":                        {image: "v1"},
	} {
		t.Run(name, func(t *testing.T) {
			// Only the process that has rented a machine collects its log, so the first one needs these settings.
			prepare := func(w *world) { w.BootLogs, w.group.Shape.Image = true, c.image }
			inWorld(t, agents.Config{Max: 1, Warm: 1}, func(w *world) {
				w.submit(c.jobs, 30*time.Second)
				w.run(3 * time.Minute)
				h := w.Hosts[slices.IndexFunc(w.Hosts, func(h *jobworld.Host) bool { return h.Image == c.image })]
				require.Equal(w.t, c.jobs, w.Done)
				if c.crash {
					w.change(func() { h.Exit("1") })
					w.run(time.Minute)
				}
				require.NoError(w.t, w.Controller().Driver().Teardown(w.t.Context()))
				w.run(7 * time.Minute)
				require.Zero(w.t, w.Cloud.LiveKey(h.Key))
				require.Equal(w.t, map[bool]string{true: "cannot use [$TOKEN]"}[c.want], w.Controller().BootLog(h.Key))
			}, prepare)
		})
	}
}
