// This file has what the service does around its terms: it stands by, and keeps the page and the metrics up to date.

package daemon

import (
	"context"
	"log/slog"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// attendant is the [leader.Attendant] of a service.
type attendant struct{ *Service }

// StandBy answers the commands, and after a second begins to look at what a takeover would need.
func (s attendant) StandBy(ctx, waiting context.Context) {
	var logged findings.Reminders
	var check <-chan time.Time
	view := s.db.View()
	if view != nil {
		check = time.After(time.Second)
	}
	for {
		select {
		case <-waiting.Done():
			return
		case <-check:
			s.warnOfTakeover(waiting, view, &logged)
			check = time.After(standbyCheck)
		case r := <-s.requests:
			a := s.answerAsStandby(ctx, r)
			if r.kind == reloadRequest && a.err == nil {
				a.err = s.noteStored(ctx, view)
			}
			r.answer <- a
		}
	}
}

func (s attendant) OnDeposed(cause error) {
	s.oldSecrets.forget()
	s.monitor.StandBy(cause)
}

func (s attendant) FindingsOf(ctx context.Context, file *config.File) (found []findings.Finding) {
	if s.kept.file == file {
		found = append(found, s.kept.finding)
	}
	return append(found, storage.TryoutFindings(ctx, file.State)...)
}

func (s attendant) OnTerm(t *leader.Term) {
	if t == nil {
		s.keepResults(s.leader.Term()) // it is about to end
		s.page.Show(nil)
		return
	}
	if s.finisher != nil {
		s.finisher.story.bill.Open(t.Controller)
	}
	if err := t.Fleet.RememberPrivateFiles(); err != nil {
		slog.Warn("cannot note which files are secrets, so delete any secret file that the configuration no longer names", "error", err)
	}
	s.cancelAhead(t)
	s.oldSecrets.begin(t)
	s.outages = t.Fleet.Outages()
	s.observer.CountLosses(t.Controller)
	s.monitor.Lead(t.Controller)
	s.page.Show(t.Controller)
}

func (s attendant) OnEvent(e provisioning.Event) {
	s.counts.OnEvent(e)
	if s.finisher != nil {
		s.finisher.onEvent(e)
	}
}
