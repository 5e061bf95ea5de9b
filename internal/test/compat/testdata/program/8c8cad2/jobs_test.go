// This file compares what the status page and the exporters say about jobs, scalers and standbys.

package compat

import (
	"fmt"
	"maps"
	"net/http"
	"regexp"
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
	"github.com/swactor/provisioning/pool"
	"github.com/swactor/provisioning/status"
)

// jobFields matches the facts about jobs. Others depend on what the service has done on the way,
// and the check routes/actions has them.
var jobFields = regexp.MustCompile(`\.(activity|jobs|moreJobs|endsJobs|jobsUnknown|standby|stalled|pools)\b| (text|application)/`)

// fullFarm returns a scaler whose machines all work while a job waits.
func fullFarm(t *testing.T) *farm {
	u := farmKinds[0].suite()
	s := u.open(t, t.TempDir(), newCloud())
	u.begin(s)
	s.farm().work("a", "b", "c", "d")
	s.farm().submit("e")
	s.wait(time.Minute)
	return s.farm()
}

// crowdedPool returns a pool whose only machine has more jobs than a list names, while one waits.
func crowdedPool(t *testing.T, hidesJobs bool) *service {
	const places = 100
	s := suite{configure: func(s *service) p.ControllerConfig {
		jobs, err := pool.New(pool.Config{Group: "w", Max: 1, Warm: 1, JobsPerMachine: places, MaxJobTime: 6 * time.Hour})
		s.must(err)
		s.pool = jobs
		config := jobs.Configure(p.ControllerConfig{Shape: p.ClusterShape{RunID: "farm"}, Backend: s.cloud})
		if hidesJobs { // a wrapper has only the methods of the interface
			config.Tenants["w"] = struct{ p.Tenant }{config.Tenants["w"]}
		}
		return config
	}}.open(t, t.TempDir(), newCloud())
	pools.begin(s)
	for i := range places {
		_, err := s.jobs().Acquire(s.ctx, fmt.Sprint("job", i))
		s.must(err)
	}
	go s.jobs().Acquire(s.ctx, "waits")
	s.wait(time.Minute)
	return s
}

func jobRoutes(t *testing.T) facts {
	f := facts{}
	// look adds the answers of a page. The parameter "of" only tells the facts apart.
	look := func(s *service, of string, routes ...string) {
		page := status.HandlerWith(s.Controller, status.Retire|status.EndDrain)
		for _, route := range routes {
			f.call(s.t, page, "GET", route+"of="+of, http.StatusOK)
		}
	}
	slotOf := func(s *service) string { return slices.Collect(maps.Values(s.machines()))[0].Slot }
	usual := []string{"status.json?", "billed.json?", "search.json?q=w-0&", "slot.json?id=w-0&", "preview.json?action=retire&id=w-0&"}
	synctest.Test(t, func(t *testing.T) { look(fullFarm(t).service, "scaler", usual...) })
	synctest.Test(t, func(t *testing.T) {
		s := crowdedPool(t, false)
		s.assert(slotOf(s) == "w-0", "the first machine has the first slot")
		look(s, "pool", usual...)
		s.must(s.Retire(s.ctx, s.key("w-0"), "old"))
		s.wait(time.Minute)
		look(s, "drain", "preview.json?action=end-drain&id=w-0&")
	})
	synctest.Test(t, func(t *testing.T) { look(crowdedPool(t, true), "wrapped", "preview.json?action=retire&id=w-0&") })
	synctest.Test(t, func(t *testing.T) {
		s := marked.open(t, t.TempDir(), newCloud())
		marked.begin(s)
		s.cloud.set("sold out")
		s.count(6)
		s.image("v2")
		s.wait(time.Hour)
		look(s, "stalled", "status.json?")
	})
	standby := func() p.Status { return p.Status{Standby: true} }
	for _, route := range []string{"", "status.json", "healthz"} {
		f.call(t, status.StandbyHandler(standby), "GET", route, http.StatusServiceUnavailable)
	}
	addFields(f, "Status ", plain(t, standby()))
	maps.DeleteFunc(f, func(fact string, _ bool) bool { return !jobFields.MatchString(fact) })
	return f
}

func TestWriteJobs(t *testing.T) {
	f := jobRoutes(t)
	all := strings.Join(slices.Collect(maps.Keys(f)), "\n")
	for _, field := range strings.Fields("activity jobs moreJobs endsJobs jobsUnknown standby stalled pools[].reason pools[].oldestJob pools[].max") {
		if !strings.Contains(all, "."+field) {
			t.Errorf("no answer of the release has the field %s, so it is not checked", field)
		}
	}
	f.save(t)
}

func TestReadJobs(t *testing.T) { jobRoutes(t).keepSaved(t) }

func scalerMetrics(t *testing.T) facts {
	f := facts{}
	synctest.Test(t, func(t *testing.T) {
		scaler := fullFarm(t).scaler
		registry, reader := prometheus.NewRegistry(), sdkmetric.NewManualReader()
		registry.MustRegister(promprovisioning.NewAgentsCollector(scaler))
		_, err := otelprovisioning.ObserveAgents(sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)), scaler)
		must(t, err)
		f.addMetrics(t, registry, reader)
	})
	return f
}

func TestWriteScalerMetrics(t *testing.T) { scalerMetrics(t).save(t) }
func TestReadScalerMetrics(t *testing.T)  { scalerMetrics(t).keepSaved(t) }
