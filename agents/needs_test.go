// This file tests needs beside a reserve. The stories with a keeper are in internal/test/blackbox/members/together.

package agents_test

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/internal/supervise/needs"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

// head stands for a keeper with one needed group.
type head struct{ atomic.Pointer[needs.State] }

func (h *head) ReadNeeds(*p.Controller) needs.State { return *h.Load() }
func (h *head) NeedsAddressesOf(string) bool        { return false }

func (h *head) moveTo(host string) {
	h.Store(&needs.State{Hosts: map[string]string{"SWACTOR_HOSTS_HEAD": host}})
}

// A stopped machine has no variables yet, so a new head is nothing to it.
func TestAReserveOutlivesItsHeadAndGoesWithItsGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: jobworld.New(t, jobworld.Options{}), t: t}
		w.Group.Boot, w.Scaler = agents.Boot("agent"), &agents.Config{Max: 4, Reserve: 2, MaxExits: 3}
		w.Start()
		var h head
		h.moveTo("10.0.0.1")
		require.True(t, w.Controller().Tenant("w").(needs.User).UseNeeds(&h))
		w.submit(1, time.Minute)
		w.run(30 * time.Minute)
		require.Equal(t, 2, w.stats().Stopped)
		rented := w.Rented()

		h.Store(&needs.State{Missing: "head", Falters: true})
		w.submit(1, time.Minute)
		w.run(20 * time.Minute)
		require.Equal(t, 2, w.stats().Stopped, "nothing is started or given back while the head is down")
		require.Equal(t, rented, w.Rented())

		h.moveTo("10.0.0.2")
		w.run(2 * time.Minute) // a new machine would still be booting
		require.Equal(t, 2, w.Done)

		h.Store(&needs.State{Hosts: h.Load().Hosts, Going: "head"})
		w.run(5 * time.Minute)
		require.Empty(t, w.live())
		require.Empty(t, w.System.Agents)
	})
}

// An agent that binds to the first address of its machine would not start.
func TestAStartedMachineIsToldItsPresentAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{World: jobworld.New(t, jobworld.Options{}), t: t}
		w.Group.Boot, w.Scaler = agents.Boot("agent"), &agents.Config{Max: 1, Reserve: 1}
		s := w.NewProcess()
		s.Open(s.Configure(s.Config))
		var told atomic.Value // the last answer with an address
		routes := s.Routes
		s.Routes = http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
			answer := httptest.NewRecorder()
			if routes.ServeHTTP(answer, r); strings.Contains(answer.Body.String(), needs.HostVariable+"=") {
				told.Store(answer.Body.String())
			}
			maps.Copy(out.Header(), answer.Header())
			out.WriteHeader(answer.Code)
			out.Write(answer.Body.Bytes())
		})
		var h head
		h.moveTo("10.0.0.1")
		require.True(t, s.Controller.Tenant("w").(needs.User).UseNeeds(&h))
		go s.Controller.Run(s.Context)
		w.submit(1, time.Minute)
		w.run(time.Hour)
		require.Equal(t, 1, w.stats().Stopped)

		w.submit(1, time.Minute)
		w.run(3 * time.Minute)
		require.Equal(t, 2, w.Done)
		require.Contains(t, told.Load(), "start-1.w-")
	})
}
