// Package alerttest evaluates alerting rules of Prometheus in tests, also in virtual
// time. It is a module of its own, because the query engine has many dependencies.
package alerttest

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/rulefmt"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/promql/parser"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
)

// Prometheus scrapes a registry and evaluates rules. It must not be used concurrently.
type Prometheus struct {
	gatherer prometheus.Gatherer
	rules    []rulefmt.Rule
	engine   *promql.Engine
	series   map[string]*series
	pending  map[int]alertTimes // by the index of the rule
	fired    map[string]bool
}

// alertTimes says since when each alert of a rule is pending or firing, by its labels.
type alertTimes map[string]time.Time

type series struct {
	seenAt  time.Time // zero once the series is marked as stale
	labels  labels.Labels
	samples *chunkenc.XORChunk
	add     chunkenc.Appender
}

// New parses rules, in the form of a file for Prometheus.
func New(rules string, gatherer prometheus.Gatherer) (*Prometheus, error) {
	p := &Prometheus{gatherer: gatherer, series: make(map[string]*series), pending: make(map[int]alertTimes), fired: make(map[string]bool)}
	language := parser.NewParser(parser.Options{})
	groups, errs := rulefmt.Parse([]byte(rules), false, model.UTF8Validation, language, slog.New(slog.DiscardHandler))
	if len(errs) > 0 {
		return nil, errors.Join(errs...)
	}
	for _, group := range groups.Groups {
		p.rules = append(p.rules, group.Rules...)
	}
	p.engine = promql.NewEngine(promql.EngineOpts{MaxSamples: 1e6, Timeout: time.Minute, Parser: language})
	return p, nil
}

// Rules returns the names of the alerts.
func (p *Prometheus) Rules() (names []string) {
	for _, rule := range p.rules {
		names = append(names, rule.Alert)
	}
	return names
}

// Fired returns the names of the alerts that have fired, sorted.
func (p *Prometheus) Fired() []string { return slices.Sorted(maps.Keys(p.fired)) }

// Scrape stores the gauges and counters of the registry and evaluates the rules. Call
// it once a minute. As in Prometheus, a series that the registry no longer has ends at once.
func (p *Prometheus) Scrape(now time.Time) error {
	families, err := p.gatherer.Gather()
	if err != nil {
		return err
	}
	for _, family := range families {
		for _, m := range family.Metric {
			if m.Gauge == nil && m.Counter == nil {
				continue
			}
			all := labels.NewBuilder(labels.FromStrings(model.MetricNameLabel, family.GetName()))
			for _, pair := range m.Label {
				all.Set(pair.GetName(), pair.GetValue())
			}
			s := p.series[all.Labels().String()]
			if s == nil {
				s = &series{labels: all.Labels(), samples: chunkenc.NewXORChunk()}
				if s.add, err = s.samples.Appender(); err != nil {
					return err
				}
				p.series[s.labels.String()] = s
			}
			s.add.Append(0, now.UnixMilli(), m.GetGauge().GetValue()+m.GetCounter().GetValue())
			s.seenAt = now
		}
	}
	for _, s := range p.series {
		if !s.seenAt.IsZero() && s.seenAt.Before(now) {
			s.add.Append(0, now.UnixMilli(), math.Float64frombits(value.StaleNaN))
			s.seenAt = time.Time{}
		}
	}
	for i, rule := range p.rules {
		query, err := p.engine.NewInstantQuery(context.Background(), &storage.MockQueryable{MockQuerier: &storage.MockQuerier{SelectMockFunction: p.find}}, nil, rule.Expr, now)
		if err != nil {
			return err
		}
		alerts, err := query.Exec(context.Background()).Vector()
		if err != nil {
			return err
		}
		pending := make(alertTimes)
		for _, alert := range alerts {
			key := labels.NewBuilder(alert.Metric).Del(model.MetricNameLabel).Labels().String()
			since, ok := p.pending[i][key]
			if !ok {
				since = now
			}
			if pending[key] = since; now.Sub(since) >= time.Duration(rule.For) {
				p.fired[rule.Alert] = true
			}
		}
		p.pending[i] = pending
	}
	return nil
}

// find returns the series that match.
func (p *Prometheus) find(_ bool, _ *storage.SelectHints, matchers ...*labels.Matcher) storage.SeriesSet {
	found := new(seriesSet)
	for _, s := range p.series {
		if !slices.ContainsFunc(matchers, func(m *labels.Matcher) bool { return !m.Matches(s.labels.Get(m.Name)) }) {
			found.left = append(found.left, s)
		}
	}
	return found
}

type seriesSet struct {
	current *series
	left    []*series
}

func (s *seriesSet) Next() bool {
	if len(s.left) == 0 {
		return false
	}
	s.current, s.left = s.left[0], s.left[1:]
	return true
}

func (s *seriesSet) At() storage.Series {
	return &storage.SeriesEntry{Lset: s.current.labels, SampleIteratorFn: s.current.samples.Iterator}
}

func (s *seriesSet) Err() error                        { return nil }
func (s *seriesSet) Warnings() annotations.Annotations { return nil }
