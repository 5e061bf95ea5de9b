//go:build proof

// This file tests members.json with Prometheus, and the configuration that the manual gives for it.

package cluster

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrometheusFollowsARollout(t *testing.T) {
	long(t, append([]string{"prometheus"}, etcdPrograms...), func(l *lab) {
		old := l.beginEtcd()
		l.startPrometheus()
		l.awaitScraped(old)
		l.measure(etcd, trial{name: "etcd, rollout with Prometheus", newMachines: 3, act: func() {
			l.change(l.etcdGroup(3, "v2"))
			l.settleEtcd(3, old...)
			l.awaitScraped(l.settle(3))
		}})
	})
}

func (l *lab) startPrometheus() {
	_, config, _ := strings.Cut(read(l.T, root+"/docs/members.md"), "\nscrape_configs:\n")
	config, _, _ = strings.Cut(config, "```")
	config = replace(l.T, config, "/etc/prometheus/page-password", path(passwordFile))
	write(l.T, path("prometheus.yml"), "global: {scrape_interval: 5s}\nscrape_configs:\n"+config)
	start(l.T, "prometheus", "prometheus", "--config.file", path("prometheus.yml"), "--storage.tsdb.path", path("prometheus"),
		"--web.listen-address", "127.0.0.1:9090")
}

// awaitScraped waits until Prometheus has exactly these targets, with their labels, and has scraped each with success.
func (l *lab) awaitScraped(machines []machine) {
	l.Helper()
	require.Len(l, machines, 3)
	var wanted []string
	for _, m := range machines {
		wanted = append(wanted, fmt.Sprintf("etcd %s %s:2379 up", m.slot, m.host()))
	}
	request, err := http.NewRequest(http.MethodGet, "http://127.0.0.1:9090/api/v1/targets?state=active", nil)
	require.NoError(l, err)
	await(l.T, fmt.Sprintf("Prometheus scrapes %v", machines), func() error {
		var answer struct {
			Data struct {
				ActiveTargets []struct {
					Labels struct{ Group, Slot, Instance string }
					Health string
				}
			}
		}
		if err := send(request, &answer); err != nil {
			return err
		}
		var targets []string
		for _, t := range answer.Data.ActiveTargets {
			targets = append(targets, strings.Join([]string{t.Labels.Group, t.Labels.Slot, t.Labels.Instance, t.Health}, " "))
		}
		slices.Sort(targets)
		return unless(slices.Equal(targets, wanted), "its targets are %q", targets)
	})
}
