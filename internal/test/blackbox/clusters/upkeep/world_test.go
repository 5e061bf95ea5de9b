// The tests of this package are about what a service asks of a living cluster: an order for its rollouts, the replacement of a
// machine that it accuses, and the release of one machine. They also check that a service which asks for none of that is left alone.
package upkeep_test

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

type (
	key     = provisioning.ExternalKey
	groupID = provisioning.NodeGroupID
	groups  = clusters.Groups
)

const name = "acme"

// A run is one run of the command "serve".
type run struct {
	*memberstest.Process
	began, ended time.Time
}

// A world has one cluster. Its health check fails on the image "bad".
type world struct {
	*clusterworld.World

	mu     sync.Mutex
	runs   []*run
	isSick func(*memberstest.Process) bool // may be nil
}

func play(t *testing.T, story func(*world)) {
	verify.Slow(t)
	clusterworld.Play(t, func(inner *clusterworld.World) {
		w := &world{World: inner}
		w.Exec = w.exec
		w.Config.Logger = slog.New(slog.DiscardHandler)
		w.Start()
		story(w)
	})
}

// playEach plays a story once for each of some cases.
func playEach(t *testing.T, cases []string, story func(w *world, which string)) {
	for _, which := range cases {
		t.Run(which, func(t *testing.T) { play(t, func(w *world) { story(w, which) }) })
	}
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) int {
	w.mu.Lock()
	isSick := w.isSick
	w.mu.Unlock()
	switch p.Args[0] {
	case "serve":
		r := &run{Process: p, began: time.Now()}
		w.mu.Lock()
		w.runs = append(w.runs, r)
		w.mu.Unlock()
		<-ctx.Done()
		w.mu.Lock()
		defer w.mu.Unlock()
		r.ended = time.Now()
	case "check":
		if p.Spec.Shape.Image == "bad" || isSick != nil && isSick(p) {
			return 1
		}
	}
	return 0
}

func (w *world) sicken(which func(*memberstest.Process) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.isSick = which
}

// runsOf returns the runs of a group in the order of their starts.
func (w *world) runsOf(id groupID) (all []run) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, r := range w.runs {
		if r.Spec.GroupID == id {
			all = append(all, *r)
		}
	}
	return all
}

// images returns the images of the commands of a group that are running, in order and with blanks between them.
func (w *world) images(id groupID) string {
	var all []string
	for _, r := range w.runsOf(id) {
		if r.ended.IsZero() {
			all = append(all, r.Spec.Shape.Image)
		}
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// stops counts the commands of a group that have ended.
func (w *world) stops(id groupID) int {
	return len(slices.DeleteFunc(w.runsOf(id), func(r run) bool { return r.ended.IsZero() }))
}

func servers(count int, image string, needs ...groupID) clusters.Group {
	g := agents(count, image)
	g.Members.Needs = needs
	g.Members.Program = &members.Program{Commands: members.Commands{Command: []string{"serve"}, Health: []string{"check"}}}
	return g
}

// agents returns a group without a program.
func agents(count int, image string) clusters.Group {
	return clusters.Group{Machines: provisioning.NodeGroupSpec{Count: count, Shape: provisioning.NodeShape{Image: image}}}
}

func quorum(count int, image string) clusters.Group { return ofKind("quorum", count, image) }

func ofKind(kind string, count int, image string) clusters.Group {
	g := servers(count, image)
	switch kind {
	case "quorum", "switchover":
		g.Members.Membership = members.Quorum
		g.Members.Switchover = kind == "switchover"
	case "gang":
		g.Members.Membership = members.Gang
	case "task":
		g.Members.Task = &members.Task{MaxDuration: -1}
	case "stand-ins":
		g.Machines.Rollout.Surge = 1
		g.Machines.Capacity.KeepStandIns = true
	}
	return g
}

// useAgents restarts the service with a backend whose machines run an agent of their own, which always passes its checks.
func (w *world) useAgents() {
	w.Wrap = func(*phonehome.Backend) provisioning.EffectBackend { return fakebackend.Checker{Backend: w.Cloud} }
	w.Start()
}

func (w *world) apply(all groups) {
	w.T.Helper()
	require.NoError(w.T, w.Put(name, all))
}

func (w *world) ready() clusters.Cluster {
	w.T.Helper()
	c, err := w.Await(name)
	require.NoError(w.T, err)
	return c
}

func (w *world) reach(all groups) clusters.Cluster {
	w.T.Helper()
	w.apply(all)
	return w.ready()
}

func (w *world) now() clusters.Cluster {
	w.T.Helper()
	c, err := w.Get(name)
	require.NoError(w.T, err)
	return c
}

// keys returns the machines that the provider has of a group, in the order of their slots.
func (w *world) keys(id groupID) (all []key) {
	for _, m := range w.Cloud.Machines() {
		if strings.HasPrefix(string(m.Key.Node), string(id)+"-") {
			all = append(all, m.Key)
		}
	}
	slices.SortFunc(all, func(a, b key) int { return strings.Compare(string(a.Node), string(b.Node)) })
	return all
}

// live counts the machines that the provider still has.
func (w *world) live(keys ...key) (n int) {
	for _, k := range keys {
		n += w.Cloud.LiveKey(k)
	}
	return n
}

func (w *world) store() *fakebackend.Store { return w.Disk.Store.(*fakebackend.Store) }
