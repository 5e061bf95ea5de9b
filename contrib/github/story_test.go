// This file runs the real controller and scaler against the test server, in virtual time.

package githubprovisioning

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
)

// A story has 40 jobs from 10 repositories in about an hour. A boot takes a minute.
const (
	storyJobs = 40
	storyTime = 150 * time.Minute
	step      = 5 * time.Second
)

type story struct {
	name        string
	lost        float64       // the share of the events that never arrive
	trouble     bool          // events are up to 90 s late, jobs are canceled, and the service restarts with new images
	staleBusy   bool          // see fakeGitHub
	noProbe     bool          // the machines cannot refuse a drain
	app         bool          // the service is a GitHub App
	limited     bool          // other programs use the rate limit up
	longestWait time.Duration // of a job
}

func TestStories(t *testing.T) {
	for _, st := range []story{
		{name: "plain", longestWait: 2 * time.Minute},
		{name: "as an App, whose tokens end", app: true, longestWait: 2 * time.Minute},
		{name: "no event arrives", lost: 1, longestWait: 5 * time.Minute},
		{name: "trouble", lost: .2, trouble: true, longestWait: 10 * time.Minute},
		{name: "trouble, and GitHub deletes busy runners", lost: .2, trouble: true, staleBusy: true, longestWait: 10 * time.Minute},
		{name: "the same kills jobs without the probe", lost: .2, trouble: true, staleBusy: true, noProbe: true, longestWait: 10 * time.Minute},
		{name: "the rate limit is used up for 40 minutes", limited: true, longestWait: 45 * time.Minute},
	} {
		t.Run(st.name, func(t *testing.T) { synctest.Test(t, st.play) })
	}
}

// machine plays the shim of package agents, and the runner.
type machine struct {
	runner  *fakeRunner // nil until it has its configuration
	jobEnds time.Time
	exited  bool
}

type mail struct {
	dueAt time.Time
	event []byte
}

type world struct {
	story
	t        *testing.T
	random   *rand.Rand
	github   *fakeGitHub
	cloud    *fakebackend.Backend
	store    provisioning.Store
	config   Config
	max      int // machines in each group
	idleTime time.Duration
	jobTime  func() time.Duration
	machines map[provisioning.ExternalKey]*machine
	mail     []mail
	queuedAt map[*fakeJob]time.Time

	// the process of the service
	controller *provisioning.Controller
	scalers    []*agents.Scaler
	server     *Server

	starts, done, canceled, lostEvents, rented int
	waited                                     time.Duration
}

func newWorld(t *testing.T, st story) *world {
	w := &world{story: st, t: t, random: rand.New(rand.NewPCG(1, 2)), github: newGitHub(t), max: 20,
		cloud:    fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}),
		machines: map[provisioning.ExternalKey]*machine{}, queuedAt: map[*fakeJob]time.Time{}}
	w.config, w.github.staleBusy = w.github.config(), st.staleBusy
	w.jobTime = func() time.Duration { return []time.Duration{20, 3, 3, 3}[w.random.IntN(4)] * time.Minute }
	go w.cloud.Run(t.Context())
	return w
}

func (st story) play(t *testing.T) {
	w := newWorld(t, st)
	w.config.Repositories, w.idleTime = strings.Fields("a b c d e f g h i j"), 2*time.Minute
	if st.trouble {
		w.store = new(fakebackend.Store)
	}
	if st.app {
		asApp(&w.config)
	}
	w.start()
	defer w.stop()
	for elapsed := step; elapsed < storyTime && !w.isOver(); elapsed += step {
		time.Sleep(step)
		synctest.Wait()
		if st.trouble && len(w.queuedAt) < storyJobs && elapsed%(5*time.Minute) == 0 {
			w.stop()
			w.start()
		}
		if st.limited && elapsed == 20*time.Minute {
			w.github.locked(func() { w.github.used = hourlyLimit })
		}
		w.github.locked(w.changeJobs)
		w.runMachines()
		w.deliverMail()
	}

	w.github.locked(func() {
		t.Logf("%d jobs done, %d canceled; longest wait %v; %d machines; %d requests in the worst hour",
			w.done, w.canceled, w.waited, w.rented, w.github.mostUsed)
		assert.Equal(t, st.noProbe, w.github.killed > 0, "%d jobs were killed", w.github.killed)
		assert.Equal(t, storyJobs, w.done+w.canceled+w.github.killed)
		assert.LessOrEqual(t, w.waited, st.longestWait)
		assert.Empty(t, w.github.runners)
		assert.Zero(t, w.cloud.LiveTotal(), "machines")
		assert.Equal(t, st.lost > 0, w.lostEvents > 0)
		assert.Equal(t, st.trouble, w.canceled > 0 && w.starts > 5)
		assert.Equal(t, st.limited, w.github.refused > 0)
		assert.LessOrEqual(t, w.github.refused, 10, "requests beyond the rate limit")
	})
}

// isOver reports whether all jobs have ended, and no machine, runner or event is left.
func (w *world) isOver() (over bool) {
	w.github.locked(func() { over = w.done+w.canceled+w.github.killed == storyJobs && len(w.github.runners) == 0 })
	return over && len(w.mail) == 0 && w.cloud.LiveTotal() == 0 && len(w.controller.Billed()) == 0
}

func (w *world) start() {
	w.server, w.scalers = must(New(w.config)), nil
	config := provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: w.cloud}, Store: w.store}
	for _, g := range w.config.Groups {
		scaler := must(agents.New(agents.Config{Group: g.ID, System: w.server.Router().System(g.ID), Max: w.max, IdleTime: w.idleTime}))
		spec := provisioning.NodeGroupSpec{GroupID: g.ID, Shape: provisioning.NodeShape{Image: fmt.Sprint("v", w.starts/2)}, Boot: Boot(""),
			Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}}
		if w.noProbe {
			delete(spec.Boot.Env, agents.ProbeVariable)
		}
		config.Shape.Groups = append(config.Shape.Groups, spec)
		w.scalers, config = append(w.scalers, scaler), scaler.Configure(config)
	}
	w.controller = must(provisioning.NewController(config))
	go w.controller.Run(w.t.Context())
	w.starts++
}

func (w *world) stop() {
	_, err := w.controller.Close(context.Background())
	assert.NoError(w.t, err)
	w.server.Close()
}

func (w *world) deliverMail() {
	w.mail = slices.DeleteFunc(w.mail, func(m mail) bool { return !m.dueAt.After(time.Now()) && announce(w.server, m.event) == 200 })
}

func (w *world) announce(j *fakeJob) {
	m := mail{time.Now(), j.event()}
	if w.trouble {
		m.dueAt = m.dueAt.Add(time.Duration(w.random.IntN(90)) * time.Second)
	}
	if w.random.Float64() < w.lost {
		w.lostEvents++
	} else {
		w.mail = append(w.mail, m)
	}
}

func (w *world) changeJobs() {
	if len(w.queuedAt) < storyJobs && w.random.IntN(18) == 0 {
		j := w.github.addJob(w.config.Repositories[w.random.IntN(len(w.config.Repositories))], queued)
		w.queuedAt[j] = time.Now()
		w.announce(j)
	}
	for _, j := range w.github.jobs {
		if w.trouble && j.status == queued && w.random.IntN(100) == 0 {
			j.status = completed
			w.canceled++
			w.announce(j)
		}
	}
}

func (w *world) runMachines() {
	for _, slot := range w.controller.Billed() {
		if w.machines[slot.Key] == nil && w.cloud.DestroyedKey(slot.Key) == 0 {
			w.machines[slot.Key] = &machine{}
			w.rented++
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(w.machines), func(a, b provisioning.ExternalKey) int { return cmp.Compare(a.Attempt, b.Attempt) }) {
		m, lives := w.machines[key], w.cloud.LiveKey(key) > 0
		if m.runner != nil && !m.exited {
			w.github.locked(func() { w.runRunner(m, lives) })
		}
		if lives {
			w.runShim(key, m)
		} else if w.cloud.DestroyedKey(key) > 0 {
			delete(w.machines, key)
		}
	}
}

func (w *world) runRunner(m *machine, lives bool) {
	r := m.runner
	r.online = lives
	switch {
	case w.github.runner(r.name) == nil:
		m.exited = true
	case r.job != nil && (!lives || time.Now().After(m.jobEnds)):
		if m.exited = true; lives {
			w.done++
		} else {
			w.github.killed++
		}
		w.github.complete(r)
		w.announce(r.job)
	case w.github.assign(r) != nil:
		m.jobEnds = time.Now().Add(w.jobTime())
		w.waited = max(w.waited, time.Since(w.queuedAt[r.job]))
		w.announce(r.job)
	}
}

func (w *world) runShim(key provisioning.ExternalKey, m *machine) {
	form := "state=running&probe=1"
	switch {
	case m.runner == nil:
		form = "state=waiting"
	case m.exited:
		form = "state=exited&status=0&probe=1"
	case m.runner.job != nil:
		form = "state=running&probe=0"
	}
	if w.noProbe {
		form, _, _ = strings.Cut(form, "&probe")
	}
	request, answer := must(http.NewRequest("POST", "/", strings.NewReader(form))), httptest.NewRecorder()
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	agents.Handler(func(*http.Request) (provisioning.ExternalKey, bool) { return key, true }, w.scalers...).ServeHTTP(answer, request)
	if _, rest, ok := strings.Cut(answer.Body.String(), "ACTIONS_RUNNER_INPUT_JITCONFIG='"); ok {
		config, _, _ := strings.Cut(rest, "'")
		w.github.locked(func() { m.runner = w.github.runner(config) })
	} else if strings.HasPrefix(answer.Body.String(), "exit ") {
		provisioning.BootstrapSink{Node: key.Node, Attempt: key.Attempt, Deliver: w.controller.Deliver}.Exited("0")
	}
}
