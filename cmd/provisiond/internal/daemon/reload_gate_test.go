package daemon

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAReadingWaitsForAReloadUnlessThatIsOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gate reloadGate
		var runs atomic.Bool
		slowReading := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			time.Sleep(2 * time.Second)
			fmt.Fprint(w, runs.Load())
		})
		reloadAfterASecond := func(d time.Duration) {
			time.Sleep(time.Second)
			defer gate.begin()()
			runs.Store(false)
			time.Sleep(d)
			runs.Store(true)
		}
		read := func(maxWait time.Duration, tag string) *httptest.ResponseRecorder {
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
			r.Header.Set("If-None-Match", tag)
			gate.guard(maxWait, slowReading).ServeHTTP(w, r)
			return w
		}

		go reloadAfterASecond(20 * time.Second)
		require.Equal(t, "true", read(maxReload, "").Body.String(), "the reload begins during the reading")

		go reloadAfterASecond(time.Minute)
		require.Equal(t, http.StatusNotModified, read(maxPageWait, "a tag").Code)
		require.Equal(t, "false", read(maxReload, "").Body.String())
		require.Equal(t, "false", read(maxPageWait, "a tag").Body.String())
		time.Sleep(time.Minute)
	})
}
