// This file looks again and again at what can change under a running service: its certificate, and the secrets
// that it lacks. It has a goroutine of its own, so that a file that blocks holds no command up.

package daemon

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
)

// watch returns when ctx ends.
func (s *Service) watch(ctx context.Context) {
	for tick := time.Tick(houseKeeping); ; {
		var now time.Time
		select {
		case <-ctx.Done():
			return
		case now = <-tick:
		}
		if a := s.leader.Access.Load(); a != nil {
			a.Renew(now)
		}
		s.leader.LogFindings(now)
		s.refusal.review()
		s.oldSecrets.store(ctx, s.leader.Term())
		s.keepResults(s.leader.Term())
		if t := s.leader.Term(); t != nil && slices.ContainsFunc(s.leader.Findings(now), hasSecretAgain) {
			s.secretIsBack.Store(t)
		}
	}
}

// hasSecretAgain reports whether a part fails for a secret that can be read by now.
func hasSecretAgain(f findings.Finding) bool {
	missing, ok := errors.AsType[*config.SecretError](f.Err)
	if !ok || !f.Fails {
		return false
	}
	_, err := missing.Secret.Read()
	return err == nil
}

// warnings returns a failed reload, the findings and the old secrets as sentences for the page.
func (s *Service) warnings(*provisioning.Controller) []string {
	all := s.refusal.warnings()
	for _, f := range s.leader.Findings(time.Now()) {
		all = append(all, f.Err.Error())
	}
	return append(all, s.oldSecrets.warnings()...)
}
