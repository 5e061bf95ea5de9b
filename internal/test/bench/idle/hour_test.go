//go:build unix

// Package idle measures what an idle cluster costs.
package idle

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/bench/measure"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

var hours = flag.Int("hours", 1, "the virtual hours for which each cluster idles")

type cluster struct {
	name   string
	groups []members.Group
	counts []int
}

var clusters = []cluster{
	{"quorum-of-3-with-2-clients", []members.Group{{ID: "db", Membership: members.Quorum}, {ID: "app", Needs: []p.NodeGroupID{"db"}}}, []int{3, 2}},
	{"head-with-20-workers", []members.Group{{ID: "head"}, {ID: "worker", Needs: []p.NodeGroupID{"head"}}}, []int{1, 20}},
	{"gang-of-8", []members.Group{{ID: "rank", Membership: members.Gang}}, []int{8}},
	{"task-of-8-shares", []members.Group{{ID: "share", Task: &members.Task{MaxDuration: -1}}}, []int{8}},
}

// machine starts its command when it may, and is always healthy. It does little itself, because its time is measured too.
type machine struct {
	key          p.ExternalKey
	form, answer string
	header       http.Header
	runs         bool
}

var formHeader = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}}

func (m *machine) report(handler http.Handler) {
	handler.ServeHTTP(m, &http.Request{Method: http.MethodPost, Header: formHeader, Body: io.NopCloser(strings.NewReader(m.form))})
}

func (m *machine) Header() http.Header { return m.header }

func (m *machine) WriteHeader(int) {}

func (m *machine) Write(answer []byte) (int, error) { return m.WriteString(string(answer)) }

func (m *machine) WriteString(answer string) (int, error) {
	m.answer = answer
	return len(answer), nil
}

// obey writes the next report.
func (m *machine) obey() {
	field := func(name string) string {
		_, rest, _ := strings.Cut(m.answer, "\n"+name+"=")
		value, _, _ := strings.Cut(rest, "\n")
		return value
	}
	m.form = fmt.Sprintf("exits=0&status=0&have=%s&applied=%[1]s", field("version"))
	if m.runs = field("order") == "run"; m.runs {
		m.form += "&started=1&served=1&running=1&health=passed&round=" + field("next")
	}
}

// TestHour prints the CPU time of an hour in which all machines report every 5 seconds, and nothing else happens.
func TestHour(t *testing.T) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	for _, c := range clusters {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { fmt.Println("hour", c.name, c.idle(t)) })
		})
	}
}

func (c cluster) idle(t *testing.T) time.Duration {
	cloud := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute, DistinctAddresses: true})
	shape, total := p.ClusterShape{RunID: "idle"}, 0
	for i, g := range c.groups {
		boot := members.Boot(members.Commands{Command: []string{"work"}, Health: []string{"check"}})
		shape.Groups, total = append(shape.Groups, p.NodeGroupSpec{GroupID: g.ID, Count: c.counts[i], Boot: boot}), total+c.counts[i]
	}
	keeper, err := members.New(c.groups...)
	require.NoError(t, err)
	controller, err := p.NewController(service.Safe(keeper.Configure(p.ControllerConfig{Backend: cloud, Store: new(fakebackend.Store), Shape: shape})))
	require.NoError(t, err)
	go controller.Run(t.Context())
	defer func() {
		_, err := controller.Close(context.Background())
		require.NoError(t, err)
	}()
	var caller p.ExternalKey
	handler := keeper.Handler(func(*http.Request) (p.ExternalKey, bool) { return caller, true })

	time.Sleep(30 * time.Second)
	var machines []*machine
	for _, m := range cloud.Machines() {
		machines = append(machines, &machine{key: m.Key, header: make(http.Header)})
	}
	pass := func(d time.Duration, before func(*machine)) {
		for range d / (5 * time.Second) {
			time.Sleep(5 * time.Second)
			cloud.AdvanceTo(time.Now())
			for _, m := range machines {
				before(m)
				caller = m.key
				m.report(handler)
			}
		}
	}
	pass(10*time.Minute, (*machine).obey)

	runtime.GC()
	began := measure.CPUTime()
	pass(time.Duration(*hours)*time.Hour, func(*machine) {})
	took := measure.CPUTime() - began

	require.Equal(t, total, controller.Status().Up)
	for _, m := range machines {
		m.obey()
		require.True(t, m.runs, m.answer)
	}
	return took / time.Duration(*hours)
}
