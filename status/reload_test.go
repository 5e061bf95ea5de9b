package status

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/metrics"
)

// service is a process with one page, whose controllers share a store.
type service struct {
	fleet
	*Page
	monitor metrics.Monitor
	backend *logger // each controller has its own
}

// withService runs a test an hour after the start of two nodes.
func withService(t *testing.T, test func(t *testing.T, s *service)) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{fleet: fleet{cluster: &cluster{t: t, fake: fakebackend.New(fakebackend.Config{})}}}
		defer s.fake.Close()
		s.Page = NewPage(Retire, s.monitor.Status)
		s.page = s.Page
		s.start()
		defer s.stop()
		elapse(time.Hour)
		test(t, s)
	})
}

func (s *service) start() {
	s.backend = &logger{Backend: s.fake}
	c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: s.backend, Store: &s.store,
		Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{group("w", 2)}}})
	require.NoError(s.t, err)
	s.Controller = c
	s.monitor.Lead(c)
	s.Show(c)
	go c.Run(s.t.Context()) // Close ends it
}

func (s *service) stop() {
	s.Show(nil)
	_, err := s.Close(s.t.Context())
	require.NoError(s.t, err)
}

func TestReloadKeepsTheHistory(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		before, shown := read(t, s), get[preview](&s.fleet, "/preview.json?action=retire&id=w-0")
		s.stop()
		answered := make(chan int)
		go func() { answered <- ask(s, "GET", "/status.json").Code }()
		elapse(time.Second)
		s.start()
		require.Equal(t, http.StatusOK, <-answered, "a request waits for the next controller")
		s.Show(s.Controller) // changes nothing
		elapse(time.Minute)

		after := read(t, s)
		require.Equal(t, before.History, after.History, "a reload is no outage")
		require.Empty(t, get[chart](&s.fleet, "/status.json").Gaps)
		require.Equal(t, before.Events, after.Events[1:])
		require.Contains(t, after.Events[0].Text, "was reloaded")

		require.Equal(t, http.StatusForbidden, ask(s, "POST", "/retire?id=w-0", "Sec-Fetch-Site", "cross-site").Code)
		require.Equal(t, http.StatusNoContent, s.post("/retire?id=w-0&confirm="+shown.Confirm), "an open dialog still holds")
		elapse(time.Minute)
		latest := read(t, s).Events[0]
		require.Contains(t, latest.Text, "Ready w-0")
		require.Equal(t, 1, latest.Slots)
	})
}

func TestPageWithoutAControllerSaysWhy(t *testing.T) {
	says := func(t *testing.T, h http.Handler, why string) {
		t.Helper()
		w := ask(h, "GET", "/status.json")
		require.Equal(t, http.StatusServiceUnavailable, w.Code)
		require.Contains(t, w.Body.String(), why)
		require.Equal(t, page, ask(h, "GET", "/").Body.Bytes())
	}
	says(t, NewPage(0, nil), "starting, reloading or stopping")
	withService(t, func(t *testing.T, s *service) {
		s.stop()
		left := time.Now()
		says(t, s, "starting, reloading or stopping")
		s.monitor.StandBy(nil)
		says(t, s, "stands by")
		s.monitor.StandBy(errors.New("connection refused"))
		says(t, s, "connection refused")
		elapse(time.Minute)
		s.start()
		after := read(t, s)
		require.Equal(t, 2, after.Status.Billed)
		require.Contains(t, after.Events[0].Text, "was not in charge of the cluster for 1m5s")
		require.Equal(t, []gap{{left.UnixMilli(), time.Now().UnixMilli()}}, get[chart](&s.fleet, "/status.json").Gaps)
	})
}

func TestSlotsListsEverySlot(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		all := get[[]map[string]any](f, "/slots.json")
		require.Len(t, all, 4)
		require.Equal(t, get[map[string]any](f, "/slot.json?id=w-3"), all[3])
	})
}

func TestARequestDuringAReloadWaitsUntilTheNextControllerRuns(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.stop()
		c, err := provisioning.NewController(provisioning.ControllerConfig{Backend: s.backend, Store: &s.store, Shape: s.Shape()})
		require.NoError(t, err)
		s.Controller = c
		s.Show(c)
		time.AfterFunc(time.Second, func() { c.Run(t.Context()) }) // Close ends it
		got := read(t, s)
		require.Empty(t, got.Attention)
		require.Equal(t, 2, got.Status.Ready)
	})
}
