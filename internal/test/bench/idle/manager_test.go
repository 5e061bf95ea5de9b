//go:build unix

// This file plays an idle hour under a manager.

package idle

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/phonehome"
)

const managedCluster = "managed-quorum-of-3-with-2-clients"

// recordedRequest is a request of a machine, and its time since the start of the recording.
type recordedRequest struct {
	*http.Request
	body  []byte
	after time.Duration
}

// recordMinute returns what the machines send in a minute, and then switches them off.
func recordMinute(w *clusterworld.World, handler http.Handler) (all []recordedRequest) {
	var mu sync.Mutex
	began := time.Now()
	w.Machines.Connect(http.HandlerFunc(func(answer http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(w.T, err)
		mu.Lock()
		all = append(all, recordedRequest{r.Clone(w.Process), body, time.Since(began)})
		mu.Unlock()
		r.Body = io.NopCloser(bytes.NewReader(body))
		handler.ServeHTTP(answer, r)
	}))
	time.Sleep(time.Minute)
	w.Machines.Close()
	return all
}

// TestManagedHour is like TestHour. It repeats recorded requests, because the cost of simulated machines would hide that of the manager.
func TestManagedHour(t *testing.T) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	clusterworld.Play(t, func(w *clusterworld.World) {
		w.Start()
		w.Reach("idle", quorumWithClients(), 5)
		time.Sleep(10*time.Minute + time.Microsecond) // so that no request falls on an end of the recording
		handler, answer := w.Handler(w.Config.Backend.(*phonehome.Backend)), &machine{header: make(http.Header)}
		requests := recordMinute(w, handler)

		runtime.GC()
		began := measure.CPUTime()
		for range *hours * 60 {
			minute := time.Now()
			for _, r := range requests {
				time.Sleep(r.after - time.Since(minute))
				again := r.WithContext(w.Process)
				again.Body = io.NopCloser(bytes.NewReader(r.body))
				handler.ServeHTTP(answer, again)
			}
			time.Sleep(time.Minute - time.Since(minute))
		}
		took := measure.CPUTime() - began

		_, err := w.Await("idle")
		require.NoError(w.T, err)
		fmt.Println("hour", managedCluster, took/time.Duration(*hours))
	})
}
