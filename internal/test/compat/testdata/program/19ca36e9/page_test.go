// This file compares what the status page and the exporters say about a reserve, images, queues and failed boots.
// "provisiond status -json" prints status.json and slots.json, so scripts depend on all their fields.

package compat

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"

	p "github.com/swactor/provisioning"
	otelprovisioning "github.com/swactor/provisioning/contrib/otel"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/status"
)

// look adds the answers of a page. The parameter "of" only tells the facts apart.
func (f facts) look(t *testing.T, page http.Handler, of string) {
	var cluster struct{ Activity map[string]string }
	var slots []struct{ Power string }
	must(t, json.Unmarshal(f.call(t, page, "GET", "status.json?of="+of, http.StatusOK), &cluster))
	must(t, json.Unmarshal(f.call(t, page, "GET", "slots.json?of="+of, http.StatusOK), &slots))
	if len(slots) == 1 && slots[0].Power != "" {
		f["power "+slots[0].Power+" has the letter "+cluster.Activity["w"]] = true
	}
}

func (f facts) addReserve(t *testing.T) {
	for _, state := range reserveStates {
		synctest.Test(t, func(t *testing.T) {
			s := reserves.open(t, t.TempDir(), newCloud())
			reserves.begin(s)
			state.before(s)
			f.look(t, status.Handler(s.Controller), state.name)
			registry, reader := prometheus.NewRegistry(), sdkmetric.NewManualReader()
			registry.MustRegister(promprovisioning.NewPoolCollector(s.jobs()))
			_, err := otelprovisioning.ObservePool(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)), s.jobs())
			must(t, err)
			f.addMetrics(t, registry, reader)
		})
	}
}

// addScaler shows a scaler with a queue, on a page that has been without a controller for a while.
func (f facts) addScaler(t *testing.T) {
	s, page := fullFarm(t), status.NewPage(0, nil)
	page.Show(s.Controller)
	s.wait(time.Minute)
	page.Show(nil)
	s.wait(time.Minute)
	page.Show(s.Controller)
	defer page.Show(nil)
	s.wait(time.Minute)
	f.look(t, page, "scaler")
}

// addFailedBoot plays the script of the release on a machine whose agent exits at once.
func (f facts) addFailedBoot(t *testing.T) {
	s := farmWith(farmKind{warm: 1}, asItIs).open(t, t.TempDir(), newCloud()).farm()
	page := status.Handler(s.Controller)
	s.start()
	s.wait(5 * time.Second) // the farm's own machine has yet to report
	key := s.key("w-0")
	unlock := s.lock()
	clear(s.Hosts) // and now it never will
	unlock()
	const log, report = "no license\n", "agent=a&state=ended&status=3&log=11&boot=1"
	s.post(key, "/home", "agent=a&state=starting&status=&log=0&boot=1")
	s.assert(strings.TrimSpace(s.post(key, "/home", report)) == "log", "the machine gets the order log")
	request := httptest.NewRequestWithContext(s.ctx, "POST", "/home", strings.NewReader(log))
	request.Header.Set("Authorization", "Bearer "+farmHome.Credential(key))
	request.Header.Set("Content-Type", "application/x-phonehome-log")
	s.routes.ServeHTTP(httptest.NewRecorder(), request)
	s.post(key, "/home", report)
	s.wait(5 * time.Second)
	var logs []struct {
		Attempt p.NodeAttemptID
		Text    string
	}
	must(t, json.Unmarshal(f.call(t, page, "GET", "log.json?id=w-0", http.StatusOK), &logs))
	s.assert(len(logs) > 0 && logs[0].Attempt == key.Attempt && strings.Contains(logs[0].Text, "no license"), "log.json has the log of the machine")
	failed := facts{} // the other fields depend on how far the next attempt is
	failed.call(t, page, "GET", "status.json?of=failed", http.StatusOK)
	maps.DeleteFunc(failed, func(fact string, _ bool) bool { return !strings.Contains(fact, ".failedBoots.") })
	maps.Copy(f, failed)
}

func reserveRoutes(t *testing.T) facts {
	f := facts{}
	f.addReserve(t)
	synctest.Test(t, f.addScaler)
	synctest.Test(t, f.addFailedBoot)
	// Which events and concerns a state has is up to each release. The check routes/actions has their fields.
	maps.DeleteFunc(f, func(fact string, _ bool) bool {
		return strings.Contains(fact, " .events[]") || strings.Contains(fact, " .attention[]")
	})
	return f
}

func TestWriteReserveRoutes(t *testing.T) {
	f := reserveRoutes(t)
	all := strings.Join(slices.Collect(maps.Keys(f)), "\n")
	for _, text := range []string{".power ", ".agent ", ".queue[]", ".gaps[]", ".images.", ".failedBoots.", ".scalers.", ".pools[].stopped", "state=stopped",
		"stopping has the letter p", "stopped has the letter s", "starting has the letter t", "broken has the letter x"} {
		if !strings.Contains(all, text) {
			t.Errorf("no answer of the release has %q, so it is not checked", text)
		}
	}
	f.save(t)
}

func TestReadReserveRoutes(t *testing.T) { reserveRoutes(t).keepSaved(t) }
