//go:build chromium

package page

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/members"
)

// site is a provider at which db-0 and db-2 can lose their power. They then fail their checks, and lists call them dead.
type site struct {
	fakebackend.Checker
	isCut atomic.Bool
}

func (s *site) isOff(key provisioning.ExternalKey) bool {
	return s.isCut.Load() && (key.Node == "db-0" || key.Node == "db-2")
}

func (s *site) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	if s.isOff(req.Key) {
		return errors.New("no answer")
	}
	return s.Checker.CheckNode(ctx, req)
}

func (s *site) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		for m, err := range s.Checker.ListMachines(ctx, run) {
			if m.Dead = m.Dead || s.isOff(m.Key); !yield(m, err) {
				return
			}
		}
	}
}

// scene has the answers of a page at one moment, by their paths and queries. A power cut takes minutes to show, so the
// cluster runs in virtual time, and the browser gets its answers afterwards.
type scene map[string]*httptest.ResponseRecorder

func recordScene(page http.Handler, routes ...string) scene {
	s := make(scene)
	for _, route := range append(routes, "/", "/status.json") {
		s[route] = httptest.NewRecorder()
		page.ServeHTTP(s[route], httptest.NewRequest(http.MethodGet, route, nil))
	}
	return s
}

func (s scene) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, ok := s[r.URL.RequestURI()]
	if !ok {
		http.NotFound(w, r)
		return
	}
	for name, values := range answer.Header() {
		w.Header()[name] = values
	}
	w.WriteHeader(answer.Code)
	w.Write(answer.Body.Bytes()) // fails only if the browser has gone
}

// inVirtualTime runs a cluster for the length of story. The provider has no machines for the group "train", and rejects
// those of "render".
func inVirtualTime(t *testing.T, needs []members.Group, groups []provisioning.NodeGroupSpec, story func(*provisioning.Controller, *site, http.Handler)) {
	synctest.Test(t, func(t *testing.T) {
		provider := new(site)
		provider.Backend = fakebackend.New(fakebackend.Config{DistinctAddresses: true, OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			switch {
			case c.Kind != provisioning.CreateLease:
			case c.Spec.GroupID == "train":
				return fakebackend.OutOfCapacity()
			case c.Spec.GroupID == "render":
				return fakebackend.InvalidSpec()
			}
			return c.Outcome
		}})
		keeper, err := members.New(needs...)
		require.NoError(t, err)
		c, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: provider, Store: new(fakebackend.Store),
			Shape: provisioning.ClusterShape{RunID: "test", Groups: groups}}))
		require.NoError(t, err)
		page := allActions(c)
		go c.Run(context.Background()) // Close ends it
		story(c, provider, page)
		_, err = c.Close(context.Background())
		require.NoError(t, err)
		provider.Close()
	})
}

// boxOf returns a JavaScript expression for the text of a group, with single spaces.
func boxOf(group string) string {
	return fmt.Sprintf(`groups.get(%q).box.innerText.replace(/\s+/g, ' ')`, group)
}

// The page shows a healthy cluster, a power cut of its quorum, a task that has failed and a gang that rests.
func TestPageShowsACluster(t *testing.T) {
	var healthy, cut, failed scene
	var address string // of db-1
	inVirtualTime(t,
		[]members.Group{{ID: "db", Membership: members.Quorum}, {ID: "head", Needs: []provisioning.NodeGroupID{"db"}},
			{ID: "app", Needs: []provisioning.NodeGroupID{"head"}}},
		[]provisioning.NodeGroupSpec{group("app", 40), group("db", 3), group("head", 1)},
		func(c *provisioning.Controller, provider *site, page http.Handler) {
			time.Sleep(5 * time.Minute)
			healthy, address = recordScene(page, "/slot.json?id=db-1"), members.List(c, "db")[1].Host
			provider.isCut.Store(true)
			time.Sleep(10 * time.Minute)
			cut = recordScene(page)
		})
	render := group("render", 2)
	render.Rollout.HaltAfter = -1 // so that it reaches its MaxDuration
	render.Boot = members.Boot(members.Commands{Command: []string{"render"}})
	inVirtualTime(t,
		[]members.Group{{ID: "render", Task: &members.Task{MaxDuration: time.Minute}}, {ID: "train", Membership: members.Gang}},
		[]provisioning.NodeGroupSpec{render, group("train", 2)},
		func(_ *provisioning.Controller, _ *site, page http.Handler) {
			time.Sleep(3 * time.Minute)
			failed = recordScene(page, "/preview.json?action=retry&id=render&count=", "/preview.json?action=retry&id=train&count=")
		})

	b := browser.Open(t, "about:blank")
	look := func(name string, s scene, badge string, patterns map[string]string) {
		server := httptest.NewServer(s)
		t.Cleanup(server.Close)
		b.Go(server.URL)
		b.Sees(stateIs + fmt.Sprintf("%q", badge))
		for _, width := range []int64{1280, 390} {
			b.Resize(width, 800)
			for group, pattern := range patterns {
				require.Regexp(t, pattern, b.Text(boxOf(group)))
			}
			b.Sees("document.documentElement.scrollWidth <= innerWidth")
			b.Picture(fmt.Sprint(name, "-", width))
		}
		const providersWords = "fakebackend: invalid spec"
		require.NotRegexp(t, jargon, strings.ReplaceAll(b.Text("document.body.innerText"), providersWords, ""))
	}

	look("healthy", healthy, "converged", map[string]string{
		"db":   `^db quorum .*needed by head Has its majority: 3 of 3 members are up.* worker:v1 db-0 .* db-1 ` + address + ` ready north-1a db-2`,
		"head": `needs db · needed by app .*head-0`,
		"app":  `needs head Image: worker:v1$`,
	})
	require.Equal(t, "db,head,app", b.Text("[...byId('groups').querySelectorAll('h2')].map(h => h.textContent)"))
	require.Equal(t, "44 4", b.Text(cells(".ready")+" + ' ' + document.querySelectorAll('.member').length"), "a large group has only cells")
	b.Text("document.querySelectorAll('.member b')[1].click()")
	shows(b, "slot-text", "db-1: ready")

	look("power-cut", cut, "needs attention", map[string]string{
		"db":   `No majority: 1 of 3 members is up, and it needs 2.* db-0 \S+ off .* db-1 \S+ ready .* db-2 \S+ off`,
		"head": `needs db \(no majority\)`,
	})

	look("failed-task", failed, "needs attention", map[string]string{
		"render": `^render task Retry the task Failed: it has not ended within 1m0s. Its machines are gone`,
		"train":  `^train gang Retry now Resting: it rents nothing until 1 Jan.*\(in \d min\), because the provider has too few machines`,
	})
	propose(b, "retry", "The task render runs again")
	b.Text("byId('cancel').click(), groups.get('train').buttons.firstChild.click()")
	shows(b, "preview", "The gang train ends its rest")
}
