package boltstore_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
)

// queueOfOne is a job system whose job waits for ever.
type queueOfOne struct{}

func (queueOfOne) Survey(context.Context) (agents.Survey, error) {
	return agents.Survey{Waiting: 1}, nil
}

func (queueOfOne) Enroll(context.Context, string) (map[string]string, error) {
	return map[string]string{"TOKEN": "the agent's secret"}, nil
}

func (queueOfOne) Drain(context.Context, string) error  { return provisioning.ErrStillWorking }
func (queueOfOne) Remove(context.Context, string) error { return nil }

func TestAMachineGetsItsSecretFromOneProcessOnly(t *testing.T) {
	path := filepath.Join(t.TempDir(), "cluster.db")
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{})
		for _, order := range []string{"run ", "wait "} {
			store, err := boltstore.Open(path)
			require.NoError(t, err)
			scaler, err := agents.New(agents.Config{Group: "w", Max: 1, System: queueOfOne{}})
			require.NoError(t, err)
			c, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: cloud, Store: store, Shape: provisioning.ClusterShape{RunID: "a"}}))
			require.NoError(t, err)
			go c.Run(t.Context())
			require.NoError(t, scaler.SetGroup(t.Context(), c.Update, provisioning.NodeGroupSpec{GroupID: "w"}))
			time.Sleep(time.Minute)
			require.Equal(t, 1, c.Status().Ready)

			report, answer := httptest.NewRequest("POST", "/", strings.NewReader("state=waiting")), httptest.NewRecorder()
			report.Header.Set("Content-Type", "application/x-www-form-urlencoded")
			agents.Handler(func(*http.Request) (provisioning.ExternalKey, bool) { return c.Billed()[0].Key, true }, scaler).ServeHTTP(answer, report)
			require.Regexp(t, "^"+order, answer.Body.String())
			_, err = c.Close(t.Context())
			require.NoError(t, err)
			require.NoError(t, store.Close())
		}
	})
	file, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Contains(t, string(file), "agents/w/")
	require.NotContains(t, string(file), "agent's secret")
}
