package pgstore

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// enrollments is a job system without jobs that counts the calls of Enroll.
type enrollments struct{ atomic.Int32 }

func (*enrollments) Survey(context.Context) (agents.Survey, error) { return agents.Survey{}, nil }
func (*enrollments) Drain(context.Context, string) error           { return provisioning.ErrStillWorking }
func (*enrollments) Remove(context.Context, string) error          { return nil }

func (e *enrollments) Enroll(context.Context, string) (map[string]string, error) {
	e.Add(1)
	return nil, nil
}

// An owner that does not know of its successor enrolls nobody, and a successor enrolls nobody again.
func TestEnrollmentsMoveWithTheStore(t *testing.T) {
	t.Parallel()
	s, system := newServer(t), &enrollments{}
	var leading sync.WaitGroup
	defer leading.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	machine := func(*http.Request) (provisioning.ExternalKey, bool) {
		return provisioning.ExternalKey{Run: "a", Node: "w-0", Attempt: 1}, true
	}
	takeOver := func() (ask func() string) {
		s.exec(`update provisioning_stores set expires = now()`)
		scaler, err := agents.New(agents.Config{Group: "w", System: system, Max: 1, Warm: 1, Interval: 50 * time.Millisecond})
		require.NoError(t, err)
		var ready atomic.Bool
		config := scaler.Configure(provisioning.ControllerConfig{Backend: backend{}, StoreProbeInterval: -1,
			Shape: provisioning.ClusterShape{RunID: "a", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Count: 1}}}})
		leading.Go(func() {
			assert.NoError(t, Lead(ctx, Config{Pool: poolAt(t, s.port), Name: "fleet", Lease: 10 * time.Minute}, config,
				func(ctx context.Context, c *provisioning.Controller) {
					ready.Store(c.WaitConverged(ctx, c.Driver().Generation()) == nil)
				}))
		})
		require.Eventually(t, func() bool { return ready.Load() && scaler.Stats().Serving }, time.Minute, 20*time.Millisecond)
		return func() string {
			report, answer := httptest.NewRequest("POST", "/", strings.NewReader("state=waiting")), httptest.NewRecorder()
			report.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			agents.Handler(machine, scaler).ServeHTTP(answer, report)
			return answer.Body.String()
		}
	}
	first, second := takeOver(), takeOver()
	require.NotContains(t, first(), "AGENT_NAME")
	require.Contains(t, second(), "AGENT_NAME")
	require.Regexp(t, "^wait ", takeOver()())
	require.EqualValues(t, 1, system.Load())
}
