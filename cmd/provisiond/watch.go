// This file looks again and again at what can change under a running service: its certificate, and the secrets
// that it lacks. It has a goroutine of its own, so that a file that blocks holds no command up.

package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// watch returns when ctx ends.
func (s *daemon) watch(ctx context.Context) {
	for tick := time.Tick(houseKeeping); ; {
		var now time.Time
		select {
		case <-ctx.Done():
			return
		case now = <-tick:
		}
		if a := s.access.Load(); a != nil && a.certificate != nil {
			a.certificate.renew(now)
		}
		s.logFindings(now)
		if t := s.term.Load(); t != nil && slices.ContainsFunc(s.findings(now), finding.hasSecretAgain) {
			t.secretIsBack.Store(true)
		}
	}
}

func (s *daemon) logFindings(now time.Time) {
	s.logged.log("the service needs attention", s.findings(now), now)
}

// hasSecretAgain reports whether a part fails for a secret that can be read by now.
func (f finding) hasSecretAgain() bool {
	missing, ok := errors.AsType[*config.SecretError](f.err)
	if !ok || !f.fails {
		return false
	}
	_, err := missing.Secret.Read()
	return err == nil
}

// findings returns what is wrong with this process now. It reads no file, so it does not block.
func (s *daemon) findings(now time.Time) (found []finding) {
	if a := s.access.Load(); a != nil {
		found = a.findings(now)
	}
	if t := s.term.Load(); t != nil {
		found = slices.Concat(found, t.findings, t.setupFindings())
	}
	return found
}

// warnings returns the findings as sentences for the page.
func (s *daemon) warnings(*provisioning.Controller) (all []string) {
	for _, f := range s.findings(time.Now()) {
		all = append(all, f.err.Error())
	}
	return all
}
