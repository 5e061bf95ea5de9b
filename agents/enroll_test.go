package agents_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
)

func TestTheFirstReportOfAShimWaitsForItsNode(t *testing.T) {
	for _, c := range []struct {
		early, held time.Duration
		order       string
	}{{220 * time.Millisecond, 250 * time.Millisecond, "run 10"}, {3 * time.Second, 2 * time.Second, "wait 1"}, {50 * time.Second, 0, "wait 1"}} {
		synctest.Test(t, func(t *testing.T) {
			provider := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute})
			go provider.Run(t.Context())
			scaler, err := agents.New(agents.Config{Group: "w", System: new(lengthOnly), Max: 1, Warm: 1})
			require.NoError(t, err)
			controller, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: provider},
				Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Boot: agents.Boot("worker")}}}}))
			require.NoError(t, err)
			go controller.Run(t.Context())
			defer controller.Close(t.Context())
			time.Sleep(time.Minute - c.early)
			require.Zero(t, controller.Status().Ready)

			handler := agents.Handler(func(*http.Request) (provisioning.ExternalKey, bool) { return controller.Billed()[0].Key, true }, scaler)
			report := func() (order string, held time.Duration) {
				request, answer, began := httptest.NewRequest("POST", "/", strings.NewReader("state=waiting")), httptest.NewRecorder(), time.Now()
				request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
				handler.ServeHTTP(answer, request)
				order, _, _ = strings.Cut(answer.Body.String(), "\n")
				return order, time.Since(began)
			}
			order, held := report()
			require.Equal(t, c.order, order)
			require.Equal(t, c.held, held.Round(time.Millisecond))
			_, held = report()
			require.Zero(t, held)
		})
	}
}
