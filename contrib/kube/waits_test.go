package kube_test

import (
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/condition"
)

// shutOutNewMachines is a firewall that lets only the machines through that report within the next minute.
func (s *site) shutOutNewMachines() {
	var known sync.Map
	var isShut atomic.Bool
	s.machines.Connect(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		credential := r.Header.Get("Authorization")
		if !isShut.Load() {
			known.Store(credential, true)
		}
		if _, passes := known.Load(credential); passes {
			s.Server.ServeHTTP(w, r)
		} else {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	time.Sleep(time.Minute)
	isShut.Store(true)
}

func TestTheObjectSaysThatANewMachineHasNotReported(t *testing.T) {
	withFleet(t, workers, func(s *site) {
		s.shutOutNewMachines()
		s.edit("a", func(f *Fleet) { f.Spec.Count = 5 })
		s.expectAfter(30*time.Second, "a", condition.Starting, 5)
		require.Regexp(t, `has 3 of 5 machines up.*m-[34].*has not reported`, s.Ready(named("a")).Message)

		time.Sleep(45 * time.Minute)
		require.Contains(t, s.Ready(named("a")).Message, "has not reported")

		s.moveHere()
		s.expectAfter(time.Hour, "a", condition.Available, 5)
	})
}
