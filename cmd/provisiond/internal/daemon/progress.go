// This file says how far the groups are, and keeps the results of the tasks in the state directory.

package daemon

import (
	"net/http"
	"time"

	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/results"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/members"
)

func (s *Service) serveProgress(t *leader.Term, w http.ResponseWriter, _ *http.Request) {
	control.SendJSON(w, s.progressOf(t))
}

// progressOf keeps each result before anybody can act on it.
func (s *Service) progressOf(t *leader.Term) progress.Report {
	isReloading := s.reloads.Load() > 0 || !t.IsInForce() // first, so that it covers all of the report
	r := progress.Of(t.Controller, t.Fleet, &s.observer)
	r.Reloading = isReloading || s.leader.Term() != t
	s.keepResults(t)
	return r
}

// keepResults only warns if it fails, because the store has the results too.
func (s *Service) keepResults(t *leader.Term) {
	if t == nil {
		return
	}
	over := make(results.ByGroup)
	for _, g := range t.Fleet.File.Groups {
		if r := members.ResultOf(t.Controller, g.Spec.GroupID); r.Over { // a provider may take hours to destroy the machines
			over[g.Spec.GroupID] = r
		}
	}
	var found []findings.Finding
	if err := s.results.Add(t.Fleet.File, over); err != nil {
		found = append(found, findings.Finding{Subject: statedir.Results, Err: err})
	}
	s.unkeptResults.Log("the result of a task is only in the store, so an older backup would run it again", found, time.Now())
}
