// This file compares what the pages and the metrics of a manager say about the conditions of its clusters.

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

	"github.com/swactor/provisioning/clusters"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/status"
)

// newInStatus matches the fields that 029b608a has added to status.json. The other checks of routes have the older fields.
var newInStatus = regexp.MustCompile(` \.name |\.conditions\.|\.phase |\.deployedAt `)

func conditionFacts(t *testing.T) facts {
	f := facts{}
	synctest.Test(t, func(t *testing.T) {
		w := newManagerWorld(t)
		w.start()
		w.reach("held", singleDatabase(1))
		w.apply("held", singleDatabase(0))
		w.reach("failed", servers("serve"))
		w.apply("failed", servers(failsChecks))
		w.awaitReason(time.Hour, "failed", "ProgramFails")
		w.apply("slow", stuckInSetup())
		time.Sleep(2 * time.Minute)
		w.refusesCreates.Store(true)
		w.apply("refused", servers("serve"))
		w.awaitReason(time.Hour, "refused", "ProviderRefuses")

		f.addClusterPages(t, status.ClustersHandler(w.Manager, status.Pause))
		f.addConditionMetrics(t, w.Manager)
	})
	return f
}

func (f facts) addClusterPages(t *testing.T, pages http.Handler) {
	for _, route := range []string{"", "clusters.json", "cluster=held/"} {
		f.call(t, pages, "GET", route, http.StatusOK)
	}
	f.call(t, pages, "GET", "cluster=none/status.json", http.StatusNotFound)
	for _, name := range []string{"held", "failed", "refused", "slow"} {
		fields := facts{}
		fields.call(t, pages, "GET", fmt.Sprintf("cluster=%s/status.json", name), http.StatusOK)
		maps.DeleteFunc(fields, func(fact string, _ bool) bool { return !newInStatus.MatchString(fact) })
		maps.Copy(f, fields)
	}
	f.call(t, pages, "POST", "cluster=held/pause", http.StatusNoContent)
}

func (f facts) addConditionMetrics(t *testing.T, manager *clusters.Manager) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(promprovisioning.NewConditionCollector(manager.Conditions))
	reader := sdkmetric.NewManualReader()
	sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader)) // it stays empty, because only Prometheus has these metrics
	f.addMetrics(t, registry, reader)
}

func TestWriteConditions(t *testing.T) {
	f := conditionFacts(t)
	all := strings.Join(slices.Collect(maps.Keys(f)), "\n")
	for _, text := range []string{
		".state ", ".reason ", ".message ", ".since ", ".group ", ".node ", ".remedies[].action ", ".remedies[].text ", ".remedies[].erases ",
		" .name ", ".conditions.", ".phase ", ".deployedAt ",
		"provisioning_clusters GAUGE state=stalled", "provisioning_cluster_condition GAUGE reason",
	} {
		if !strings.Contains(all, text) {
			t.Errorf("no answer of the release has %q, so it is not checked", text)
		}
	}
	f.save(t)
}

func TestReadConditions(t *testing.T) { conditionFacts(t).keepSaved(t) }
