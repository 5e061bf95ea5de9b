package status

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/metrics"
)

func TestStandbySaysWhy(t *testing.T) {
	var monitor metrics.Monitor
	h := StandbyHandler(monitor.Status)
	require.Equal(t, "this process stands by and does not drive the run\n", ask(h, "GET", "/fleet/status.json").Body.String())

	monitor.StandBy(errors.New("connection refused"))
	for path, method := range map[string]string{"/fleet/status.json": "GET", "/fleet/healthz": "GET", "/fleet/pause": "POST"} {
		w := ask(h, method, path)
		require.Equal(t, 503, w.Code, path)
		require.Contains(t, w.Body.String(), "cannot use the store: connection refused", path)
	}

	w := ask(h, "GET", "/fleet/")
	require.Equal(t, 503, w.Code)
	require.Equal(t, page, w.Body.Bytes(), "a reload gets the page, which recovers by itself")
	require.Equal(t, contentPolicy, w.Header().Get("Content-Security-Policy"))
}
