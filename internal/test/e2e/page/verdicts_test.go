//go:build chromium

// This file checks what the page says about a group as a whole, and about the cost of an action.

package page

import (
	"context"
	"crypto/rand"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

// simulation is a service in virtual time, whose machines run Go functions as their commands.
type simulation struct {
	*provisioning.Controller
	machines *memberstest.Provider
	page     http.Handler
	// refusesOutputs keeps each delivery from arriving, so that the machine tries it again and again.
	refusesOutputs atomic.Bool
}

func simulate(t *testing.T, kept []members.Group, groups []provisioning.NodeGroupSpec, exec func(context.Context, *memberstest.Process) int, story func(*simulation)) {
	synctest.Test(t, func(t *testing.T) {
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
		home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(rand.Text() + rand.Text())}
		s := &simulation{machines: memberstest.New(memberstest.Config{Cloud: cloud, Home: home, Exec: exec})}
		defer s.machines.Close()
		backend, err := phonehome.New(s.machines, home)
		require.NoError(t, err)
		keeper, err := members.New(kept...)
		require.NoError(t, err)
		s.Controller, err = provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: new(fakebackend.Store),
			Shape: provisioning.ClusterShape{RunID: "test", Groups: groups}}))
		require.NoError(t, err)

		routes, reports := http.NewServeMux(), keeper.Handler(backend.Authenticate)
		routes.Handle("/home", backend)
		routes.HandleFunc("/home/members", func(w http.ResponseWriter, r *http.Request) {
			if s.refusesOutputs.Load() && r.URL.Query().Has("outputs") {
				w.WriteHeader(http.StatusBadGateway)
			} else {
				reports.ServeHTTP(w, r)
			}
		})
		s.machines.Connect(routes)
		s.page = allActions(s.Controller)
		go s.Run(context.Background()) // Close ends it
		story(s)
		_, err = s.Close(context.Background())
		require.NoError(t, err)
	})
}

// view loads the page of a scene.
func view(b *browser.Tab, s scene) {
	b.T.Helper()
	server := httptest.NewServer(s)
	b.T.Cleanup(server.Close)
	b.Go(server.URL)
	b.Sees("data")
}

func TestARunThatUploadsDoesNotWaitToRun(t *testing.T) {
	var uploading scene
	task := members.Group{ID: "train", Count: 1, Task: &members.Task{MaxDuration: time.Hour, Outputs: t.TempDir()},
		Program: &members.Program{Commands: members.Commands{Command: []string{"train"}}}}
	simulate(t, []members.Group{task}, []provisioning.NodeGroupSpec{group("train", 1)},
		func(_ context.Context, p *memberstest.Process) int {
			if err := p.WriteFile(p.Env["SWACTOR_OUTPUTS"]+"/model", []byte("weights")); err != nil {
				t.Error(err)
			}
			return 0
		},
		func(s *simulation) {
			s.refusesOutputs.Store(true)
			time.Sleep(2 * time.Minute)
			uploading = recordScene(s.page)
		})
	b := browser.Open(t, "about:blank")
	view(b, uploading)
	require.Contains(t, b.Text(boxOf("train")), "Uploading its outputs:")
	pictures(b, "uploading")
}

// All machines fall silent, so the service rents a witness to find out whether it can be reached.
func TestPageInAnOutage(t *testing.T) {
	var witnessed scene
	web := members.Group{ID: "web", Program: &members.Program{Commands: members.Commands{Command: []string{"serve"}}}}
	simulate(t, []members.Group{web}, []provisioning.NodeGroupSpec{group("web", 4)},
		func(ctx context.Context, _ *memberstest.Process) int {
			<-ctx.Done()
			return 0
		},
		func(s *simulation) {
			time.Sleep(20 * time.Minute)
			s.machines.Connect(nil)
			for range 360 {
				time.Sleep(10 * time.Second)
				if s.Driver().StatusOf("web/witness").Billed > 0 {
					break
				}
			}
			time.Sleep(10 * time.Second)
			witnessed = recordScene(s.page)
		})
	b := browser.Open(t, "about:blank")
	view(b, witnessed)
	pictures(b, "outage")

	t.Run("nothing is green", func(t *testing.T) {
		require.Regexp(t, `0 of 4 ready.*Program: \S+ is on 4 of 4 machines`, b.Text(boxOf("web")))
		require.Equal(t, "0", b.Text("document.querySelectorAll('[data-tone=good]').length"))
	})
	t.Run("the witness is no group", func(t *testing.T) {
		require.Regexp(t, `^Witness for web 1 billed Witness: it runs no command`, b.Text(boxOf("web/witness")))
	})
}

func TestARetireNamesTheCap(t *testing.T) {
	fake, head := fakebackend.New(fakebackend.Config{}), group("head", 2)
	head.Capacity.Alternatives = []provisioning.Alternative{{Name: "on-demand", PricePerHour: 1}}
	c, server := startWith(t, fake, allActions, provisioning.ControllerConfig{Backend: fake,
		Shape: provisioning.ClusterShape{RunID: "test", MaxSpendPerHour: 2, Groups: []provisioning.NodeGroupSpec{head}}})
	b := browser.Open(t, server.URL)
	b.Sees(stateIs + "'converged'")
	find(b, "head-0", "head-0")
	propose(b, "retire", "gets another one")
	require.Empty(t, b.Text("byId('warning').textContent"), "the machine that goes makes room for its successor")
	b.Text("byId('cancel').click()")

	require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = 1.5 }))
	propose(b, "retire", "head-0 gets no new machine until you raise the cap")
	require.NotContains(t, b.Text("byId('preview').innerText"), "gets another one")
	pictures(b, "capped")
	confirm(b)
	shows(b, "slot-state", "at the cap")
}

func TestAnAddressHasNoPortForSSH(t *testing.T) {
	_, server := start(t, fakebackend.New(fakebackend.Config{}), allActions, group("w", 1))
	b := browser.Open(t, server.URL)
	find(b, "w-0", "w-0")
	shows(b, "slot-facts", "w-0.test")
	require.NotContains(t, b.Text("document.body.innerText"), "test:22")
}
