// This file tests what provisiond inherits from the defaults of a controller.

package leader

import (
	"io"
	"log"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ledger"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/assess"
)

// service is a leader with a store of its own, whose machines are those of a fake cloud.
type service struct {
	*Leader
	t     *testing.T
	cloud *fakebackend.Backend
	store fakebackend.Store
	state string // the directory of its identity
}

func newCloud(t *testing.T, config fakebackend.Config) *fakebackend.Backend {
	cloud := fakebackend.New(config)
	go cloud.Run(t.Context())
	return cloud
}

func newService(t *testing.T, cloud *fakebackend.Backend) *service {
	s := &service{Leader: &Leader{Ledger: new(ledger.Ledger)}, t: t, cloud: cloud, state: t.TempDir()}
	t.Cleanup(s.stop)
	return s
}

// start runs a file with these groups, in place of the last one. It stands in for Begin, which needs backends that phone home.
func (s *service) start(groups string) *Term {
	s.stop()
	file := fleettest.ParseGroups(s.t, groups)
	state, err := storage.TakeSnapshot(s.t.Context(), &s.store)
	require.NoError(s.t, err)
	c, err := fleet.Assemble(s.t.Context(), file, state, fleet.Options{IdentityDir: s.state})
	require.NoError(s.t, err)
	settings := c.ControllerConfig(&s.store)
	settings.Backend = provisioning.ByProvider{"here": fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: s.cloud}}}
	settings.OnEvent = func(e provisioning.Event) { s.Ledger.Record(e, nil) }
	controller, err := provisioning.NewController(settings)
	require.NoError(s.t, err)
	term := &Term{Controller: controller, Fleet: c.Fleet, Ended: make(chan error, 2)}
	unused, err := term.queueFile(c)
	require.NoError(s.t, err)
	s.Ledger.Open(controller, file.Shape().Groups)
	s.term.Store(term)
	term.run(s.t.Context())
	require.NoError(s.t, term.apply(s.t.Context(), unused))
	return term
}

func (s *service) stop() {
	if term := s.Term(); term != nil {
		assert.NoError(s.t, s.Finish(term, nil))
	}
}

// lockedLog is a log that a test reads while a controller writes it.
type lockedLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lockedLog) Write(text []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(text)
}

func (l *lockedLog) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func logTo(t *testing.T, w io.Writer) {
	before := log.Writer()
	t.Cleanup(func() { log.SetOutput(before) })
	log.SetOutput(w)
}

func TestEachKindOfGroupGetsItsSurge(t *testing.T) {
	logTo(t, io.Discard)
	for groups, want := range map[string]provisioning.Rollout{
		"g: {count: 3, command: a}":                                          {Surge: 1},
		"g: {count: 1, command: a}":                                          {Surge: 1},
		"g: {count: 3, command: a, rollout: {haltAfter: 0, surge: 0}}":       {Surge: 1},
		"g: {count: 3, command: a, rollout: {minReadySeconds: 60}}":          {Surge: 1, MinReadySeconds: 60},
		"g: {count: 3, command: a, rollout: {surge: 2}}":                     {Surge: 2},
		"g: {count: 3, command: a, rollout: {maxUnavailable: 2}}":            {MaxUnavailable: 2},
		"g: {count: 2, command: a}, app: {count: 1, command: a, needs: [g]}": {Surge: 1},
		"g: {count: 1, command: a}, app: {count: 1, command: a, needs: [g]}": {MaxUnavailable: 1},
		"g: {count: 3, command: a, membership: quorum, healthCommand: b}":    {MaxUnavailable: 1},
		"g: {count: 3, command: a, membership: gang}":                        {MaxUnavailable: provisioning.Percent(100)},
	} {
		synctest.Test(t, func(t *testing.T) {
			shape := newService(t, newCloud(t, fakebackend.Config{})).start(groups).Shape()
			assert.Equal(t, want, shape.Group("g").Rollout, groups)
		})
	}
}

func TestTheBootLimitDoublesUnlessTheFileSetsIt(t *testing.T) {
	logTo(t, io.Discard)
	for keys, ready := range map[string]int{"": 2, ", bootTimeout: 30m": 0} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t, newCloud(t, fakebackend.Config{JoinAfter: 45 * time.Minute}))
			term := s.start("g: {count: 2, command: a, inPlace: false" + keys + "}")
			time.Sleep(3 * time.Hour)
			assert.Equal(t, ready, term.Status().Ready, keys)
		})
	}
}

func TestAHaltAfterOf0HaltsAfterThreeFailures(t *testing.T) {
	const group = "g: {count: 2, command: a, inPlace: false, rollout: {haltAfter: 0}, shape: {image: v1}}"
	var logged lockedLog
	logTo(t, &logged)
	synctest.Test(t, func(t *testing.T) {
		s := newService(t, newCloud(t, fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.StartBootstrap && c.Spec.Shape.Image == "bad" {
				return fakebackend.Rejected()
			}
			return c.Outcome
		}}))
		s.start(group)
		time.Sleep(time.Hour)
		term := s.start(strings.Replace(group, "v1", "bad", 1))
		time.Sleep(time.Hour)
		assert.Equal(t, 3, term.Driver().StatusOf("g").Halted)
		assert.Regexp(t, "RolloutHalted.*provisiond retry g", logged.String())
	})
}

func TestAHaltForAShortageCallsNoPerson(t *testing.T) {
	const group = "g: {count: 3, command: a, inPlace: false, rollout: {maxUnavailable: 1}, shape: {image: v1}}"
	var logged lockedLog
	logTo(t, &logged)
	synctest.Test(t, func(t *testing.T) {
		soldOutUntil := time.Now().Add(2 * time.Hour)
		s := newService(t, newCloud(t, fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			if c.Kind == provisioning.CreateLease && c.Spec.Shape.Image == "rare" && time.Now().Before(soldOutUntil) {
				return fakebackend.OutOfCapacity()
			}
			return c.Outcome
		}}))
		s.start(group)
		time.Sleep(time.Hour)
		term := s.start(strings.Replace(group, "v1", "rare", 1))
		time.Sleep(30 * time.Minute)
		require.NotZero(t, term.Driver().StatusOf("g").ResumesAt)
		assert.Regexp(t, "RolloutHalted.*provisiond status says when", logged.String())
		assert.NotRegexp(t, "provisiond retry|correct the file|haltAfter", logged.String())

		var watch progress.Watch
		var observer assess.Observer
		report := progress.Of(term.Controller, term.Fleet, &observer)
		isOver, outcome := watch.Judge(&report)
		assert.False(t, isOver, "the wait ends with: %v", outcome)
		assert.Contains(t, watch.Pending(&report), "the rollout waits until")

		time.Sleep(2 * time.Hour)
		status := term.Driver().StatusOf("g")
		assert.Zero(t, status.Halted)
		assert.Zero(t, status.RolloutSince, "the rollout has finished")
	})
}

// Once the settle time is over, the machines that a store does not know count as its orphans.
func TestASecondServiceTearsNothingOfTheFirstDown(t *testing.T) {
	const group = "g: {count: 3, command: a, inPlace: false}"
	logTo(t, io.Discard)
	for _, lasts := range []time.Duration{0, 5 * time.Second, 3 * provisioning.DefaultSettleTime} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var removals []fakebackend.Call
			cloud := newCloud(t, fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
				mu.Lock()
				defer mu.Unlock()
				if c.Kind == provisioning.DrainNode || c.Kind == provisioning.DestroyLease {
					removals = append(removals, c)
				}
				return c.Outcome
			}})
			newService(t, cloud).start(group)
			time.Sleep(time.Hour)
			machines := cloud.Machines()
			require.Len(t, machines, 3)

			second := newService(t, cloud)
			term := second.start(group)
			time.Sleep(lasts)
			require.NoError(t, second.TearDown(t.Context(), term))
			err := TeardownOutcome(second.Finish(term, <-term.Ended))
			assert.ErrorContains(t, err, "another provisiond", lasts)
			assert.Equal(t, machines, cloud.Machines(), lasts)
			mu.Lock()
			defer mu.Unlock()
			assert.Empty(t, removals, lasts)
		})
	}
}
