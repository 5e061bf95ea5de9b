package clusters_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/phonehome"
)

// A worker breaks in the middle of a rollout: it fails its checks, and cannot download the program that follows.
func TestABrokenWorkerDoesNotKeepTheNextProgramFromTheOthers(t *testing.T) {
	workers := func(command string) groups {
		g := group(5, command, plain)
		g.Machines.Rollout.MaxUnavailable = 3
		return groups{"w": g}
	}
	for name, tc := range map[string]struct {
		updated int
		within  time.Duration // in virtual time
	}{
		"its program works on others":        {4, time.Minute},
		"its program may be what has failed": {1, 5 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.Start()
				w.Reach("a", workers("v1"), 5)
				time.Sleep(5 * time.Minute)
				require.NoError(w.T, w.Put("a", workers("v2")))
				require.Eventually(w.T, func() bool { return len(w.Started("v2")) == tc.updated }, time.Hour, time.Second)
				time.Sleep(10 * time.Second)

				var refused atomic.Bool
				broken, backend := w.Started("v2")[0].Key, w.Config.Backend.(*phonehome.Backend)
				handler := w.Handler(backend)
				w.Machines.Connect(http.HandlerFunc(func(answer http.ResponseWriter, r *http.Request) {
					switch key, _ := backend.Authenticate(r); {
					case key != broken:
					case r.URL.Query().Has("files"):
						refused.Store(true)
						answer.WriteHeader(http.StatusBadGateway)
						return
					case strings.HasSuffix(r.URL.Path, "/members") && r.PostFormValue("health") != "":
						r.PostForm.Set("health", "failed")
					}
					handler.ServeHTTP(answer, r)
				}))
				time.Sleep(10 * time.Second)
				require.NoError(w.T, w.Put("a", workers("v3")))
				time.Sleep(tc.within)
				require.True(w.T, refused.Load())
				require.NotEmpty(w.T, w.Started("v3"))
				time.Sleep(5 * time.Minute)
				require.Len(w.T, w.Started("v3"), 4)
			})
		})
	}
}
