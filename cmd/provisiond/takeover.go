// This file chooses the file that a process applies when it comes to lead.
//
// A standby has three files: one in its memory, one on its disk, and the last leader's file in the store. The
// operator may have reloaded only that leader, so the one in memory can be far out of date.

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// errCannotLead marks a stored file that does not work on this host. The process must not end for it, because its
// next start would apply its own file, and so undo the reload.
var errCannotLead = errors.New("this host cannot apply the file that is in force")

// lastSeen is what the store had when this process was last given a file, by its start or by a reload.
type lastSeen struct {
	stored []byte // the text of the file that was in force
	isOwn  bool   // this process had put it in force
}

// keptFile is a stored file that this process has applied instead of its own. The finding says why, until a reload.
type keptFile struct {
	file    *config.File
	finding finding
}

func textOf(file *config.File) []byte {
	if file == nil {
		return nil
	}
	return file.Text
}

// prepareToLead applies the file on the disk, unless another leader has stored a newer one. If the file on the disk is
// refused, it goes on with the file that was in force, as that leader would have.
func (s *daemon) prepareToLead(ctx context.Context, view provisioning.Store) (*candidate, error) {
	if s.adjust != nil || s.force {
		return s.prepareToStart(ctx, s.file, view, nil)
	}
	p, err := readPast(ctx, view, s.file)
	if err != nil {
		return nil, err
	}
	isShared, stored := s.db.view() != nil, p.last()
	if isShared && s.seen.isOwn && bytes.Equal(textOf(stored), s.seen.stored) { // after an outage, which is no reload
		return s.prepareToStart(ctx, s.file, view, p.images)
	}
	file, refusal := s.readAgain()
	if refusal == nil && isShared && s.isOutdated(file, p) {
		refusal = fmt.Errorf("%s is older than the file that the last leader has applied; copy that one here, "+
			"because a reload or a restart would undo its changes", file.Path)
	}
	if refusal == nil {
		c, err := s.prepareToStart(ctx, file, view, nil)
		if err == nil && isShared && stored != nil && !bytes.Equal(stored.Text, file.Text) {
			slog.Warn("this host's file differs from the file that was in force, and is applied", "changes", describe(stored, c))
		}
		// A mistake in the file of a start ends the process, so that it is noticed. The outage of a provider is no mistake.
		isMistake := bytes.Equal(file.Text, s.file.Text) && !isShared && !errors.Is(err, errUnresolved)
		if refusal = err; err == nil || errors.Is(err, provisioning.ErrStore) || isMistake {
			s.file = file
			return c, err
		}
	}
	isNews := isShared && s.isNews(stored)
	if isShared && !isNews && !errors.Is(refusal, errUnresolved) { // the file in memory is the newest
		stored = s.file
	}
	if stored == nil || !isShared && needsRestart(s.file, stored) != nil {
		return nil, refusal
	}
	stored = stored.OnHostOf(s.file)
	c, err := s.prepareToStart(ctx, stored, view, p.images)
	if err != nil && isNews {
		return nil, fmt.Errorf("%w: %w", errCannotLead, err)
	} else if err != nil {
		return nil, errors.Join(refusal, err)
	}
	outcome := "the file is not applied, and the old one stays"
	if errors.Is(refusal, errUnresolved) { // the remedy comes first, because the status shortens a long warning
		outcome += ` until you run "provisiond reload"`
	}
	s.file = stored
	s.kept = keptFile{stored, finding{subject: "file", err: fmt.Errorf("%s: %w", outcome, refusal)}}
	return c, nil
}

// isNews reports whether a leader has stored this file since this process was given its own.
func (s *daemon) isNews(stored *config.File) bool {
	return stored != nil && !bytes.Equal(stored.Text, s.seen.stored)
}

// isOutdated reports whether the store has news that the file on the disk lacks. It does not if it was written later.
func (s *daemon) isOutdated(onDisk *config.File, p *past) bool {
	if !s.isNews(p.last()) || bytes.Equal(p.last().Text, onDisk.Text) {
		return false
	}
	info, err := os.Stat(onDisk.Path)
	return err != nil || !info.ModTime().After(p.storedAt)
}

// noteStored follows a start or a reload of a standby.
func (s *daemon) noteStored(ctx context.Context, view provisioning.Store) error {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	p, err := readPast(ctx, view, s.file)
	if err == nil {
		s.seen = lastSeen{stored: textOf(p.last())}
	}
	return err
}

// takeoverFindings says what would go wrong if this standby had to lead now.
func (s *daemon) takeoverFindings(ctx context.Context, view provisioning.Store) ([]finding, error) {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	p, err := readPast(ctx, view, s.file)
	if err != nil {
		return nil, err
	}
	file, refusal := s.readAgain()
	switch stored := p.last(); {
	case stored == nil, !s.isNews(stored) && (refusal != nil || s.seen.isOwn):
		return secretFindings(s.file), nil
	case refusal != nil:
	case s.isOutdated(file, p):
		refusal = fmt.Errorf("%s is older; copy the leader's file here", file.Path)
	case !bytes.Equal(file.Text, stored.Text):
		return append(secretFindings(file), finding{subject: "own file", err: fmt.Errorf("it would apply %s, which differs from the leader's file", file.Path)}), nil
	default:
		return secretFindings(file), nil
	}
	return append(secretFindings(p.last().OnHostOf(s.file)),
		finding{subject: "stored file", err: fmt.Errorf("it would keep the leader's file instead of its own: %w", refusal)}), nil
}

// warnOfTakeover logs the takeoverFindings.
func (s *daemon) warnOfTakeover(ctx context.Context, view provisioning.Store, logged *reminders) {
	found, err := s.takeoverFindings(ctx, view)
	if ctx.Err() != nil || errors.Is(err, provisioning.ErrStore) { // the database logs its own faults
		return
	} else if err != nil {
		found = []finding{failure(storeName, err)}
	}
	logged.log("this standby is not ready for a takeover", found, time.Now())
}
