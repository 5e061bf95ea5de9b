// Package secretstore keeps the records of a [provisioning.Store] in Secrets of Kubernetes.
//
// The API server can compare the version of only one object in a write, and a Secret holds only 1 MiB. So each commit is one
// conditional update of a small Secret, the head, which has the lease and a log of the latest changes. Once the log is full,
// it moves to a segment, which consists of one or more immutable Secrets, its pieces. When most of what the segments hold is
// outdated, one snapshot replaces them all.
package secretstore

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
)

const (
	// commitGap is the least time between two commits. A manager gathers the changes of all its clusters meanwhile, so
	// the load on the API server does not grow with their number.
	commitGap = 100 * time.Millisecond

	// closeTimeout is how long Close tries to hand the store over.
	closeTimeout = 5 * time.Second
)

var errClosed = fmt.Errorf("%w, or soon may: the store is closed", provisioning.ErrFenced)

// Store is a store that this process has taken over. It renews its lease until Close. It is safe for concurrent use.
type Store struct {
	config   Config
	uid      types.UID
	place    provisioning.Place
	lease    *lease
	renewing sync.WaitGroup

	isClosed  atomic.Bool
	confirmed atomic.Uint64 // the sequence of the last write that was confirmed

	// turn guards the rest. It is no mutex, because it is held during requests, and a wait for it has to end with a context.
	turn      chan struct{}
	head      head      // has the last state that was confirmed
	sequence  uint64    // of the last write that was sent
	writtenAt time.Time // when the last confirmed write was sent
	contents  contents

	// garbage has the pieces that are no longer needed. A write with an unknown outcome may still name one of them, so
	// they are deleted only after a confirmed write.
	garbage []string
}

var (
	_ provisioning.LeasedStore = (*Store)(nil)
	_ provisioning.PlacedStore = (*Store)(nil)
)

// Context implements [provisioning.LeasedStore].
func (s *Store) Context() context.Context { return s.lease }

// Place implements [provisioning.PlacedStore].
func (s *Store) Place() provisioning.Place { return s.place }

// UID returns that of the head, which no copy of the store has.
func (s *Store) UID() types.UID { return s.uid }

func (s *Store) takeTurn(ctx context.Context) error {
	select {
	case s.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *Store) endTurn() { <-s.turn }

// Load implements [provisioning.Store]. It makes no request.
func (s *Store) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		if err := s.takeTurn(ctx); err != nil {
			yield(provisioning.Record{}, err)
			return
		}
		records := maps.Clone(s.contents.records)
		s.endTurn()
		for key, value := range records {
			if !yield(provisioning.Record{Key: key, Value: bytes.Clone(value)}, nil) {
				return
			}
		}
	}
}

// Commit implements [provisioning.Store]. It is atomic. If it fails although it has taken effect, the next write undoes it.
func (s *Store) Commit(ctx context.Context, records []provisioning.Record) error {
	if err := s.takeTurn(ctx); err != nil {
		return err
	}
	defer s.endTurn()
	time.Sleep(commitGap - time.Since(s.writtenAt))

	log := maps.Clone(s.contents.log)
	for _, r := range records {
		log[r.Key] = bytes.Clone(r.Value)
	}
	text := log.encode()
	if len(text) > maxLog || s.contents.isMostlyOutdated(maxPiece) {
		return s.commitSegment(ctx, log, text)
	}
	if err := s.write(ctx, s.head.state.Segments, text); err != nil {
		return err
	}
	s.contents.apply(log)
	s.contents.log = log
	s.collectGarbage(ctx)
	return nil
}

// commitSegment commits a log that is too large for the head. text is its encoding.
func (s *Store) commitSegment(ctx context.Context, log changes, text []byte) error {
	kept := s.head.state.Segments
	var replaced []string
	segmentBytes := s.contents.segmentBytes + log.size()
	if len(kept) >= maxSegments || s.contents.isMostlyOutdated(0) {
		snapshot := s.contents.snapshotWith(log)
		text = snapshot.encode()
		segmentBytes = snapshot.size()
		replaced = slices.Concat(kept...)
		kept = nil
	}

	pieces, err := s.createPieces(ctx, text)
	if err == nil {
		err = s.write(ctx, append(slices.Clip(kept), pieces), nil)
	}
	if err != nil {
		s.garbage = append(s.garbage, pieces...)
		return err
	}
	s.contents.apply(log)
	s.contents.log = make(changes)
	s.contents.segmentBytes = segmentBytes
	s.garbage = append(s.garbage, replaced...)
	s.collectGarbage(ctx)
	return nil
}

// write replaces the head, which also renews the lease. The caller has the turn.
func (s *Store) write(ctx context.Context, segments [][]string, log []byte) error {
	ctx, cancel := s.limitRequest(ctx)
	defer cancel()
	for s.lease.Err() == nil {
		s.sequence++
		state := s.head.state
		state.Sequence = s.sequence
		state.Segments = segments
		next := s.head.with(state, log)

		sentAt := time.Now()
		err := s.config.Writer.Update(ctx, next.secret)
		if err == nil {
			s.head = next
			s.confirmed.Store(state.Sequence)
			s.writtenAt = sentAt
			s.lease.extend(sentAt)
			return nil
		}
		if apierrors.IsConflict(err) || apierrors.IsNotFound(err) {
			err = s.resolveConflict(ctx)
		}
		if err != nil {
			return fmt.Errorf("writing the secret %s: %w", s.config.Key, err)
		}
	}
	return context.Cause(s.lease)
}

// limitRequest keeps a request that hangs from costing the lease.
func (s *Store) limitRequest(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, s.renewalInterval())
}

// resolveConflict ends the lease if the head is no longer ours. A conflict does not prove that: it also follows a write whose
// answer was lost, and a label that somebody has added. The next write then builds on the present version.
func (s *Store) resolveConflict(ctx context.Context) error {
	found, err := readHead(ctx, s.config)
	ours := s.head.state
	switch {
	case apierrors.IsNotFound(err):
		s.lease.end(fmt.Errorf("%w, or soon may: the secret %s was deleted", provisioning.ErrFenced, s.config.Key))
	case err != nil:
		return err
	case found.secret.UID != ours.UID, found.state.Sequence < ours.Sequence:
		s.lease.end(fmt.Errorf("%w, or soon may: the secret %s was replaced or restored", provisioning.ErrFenced, s.config.Key))
	case found.state.Owner != ours.Owner:
		s.lease.end(provisioning.ErrFenced)
	default:
		s.head.secret.ObjectMeta = found.secret.ObjectMeta
	}
	return nil
}

func (s *Store) renewalInterval() time.Duration { return s.config.Lease / 3 }

// renewIfDue writes the head unless a commit has done so lately. The caller has the turn.
func (s *Store) renewIfDue(ctx context.Context) error {
	if time.Since(s.writtenAt) < s.renewalInterval() {
		return nil
	}
	if err := s.write(ctx, s.head.state.Segments, s.head.log()); err != nil {
		return err
	}
	s.collectGarbage(ctx)
	return nil
}

// keepLease renews the lease until it ends.
func (s *Store) keepLease() {
	for s.takeTurn(s.lease) == nil {
		err := s.renewIfDue(s.lease)
		wait := s.renewalInterval() - time.Since(s.writtenAt)
		s.endTurn()
		if err != nil {
			s.lease.noteFailure(err)
			wait = s.renewalInterval() / 10
		}
		select {
		case <-s.lease.Done():
			return
		case <-time.After(wait):
		}
	}
}

// Close ends the lease, and lets the next process in at once. After an error, that has to wait for the length of the lease.
func (s *Store) Close() error {
	wasOwner := s.lease.Err() == nil
	s.lease.end(errClosed)
	s.renewing.Wait()
	wasClosed := s.isClosed.Swap(true)
	if wasClosed {
		return nil
	}

	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	if err := s.takeTurn(ctx); err != nil {
		return err
	}
	defer s.endTurn()
	err := s.leaveWitness(ctx)
	if wasOwner {
		err = errors.Join(err, s.handOver(ctx))
	}
	return err
}

// leaveWitness creates a witness, unless the head has been replaced or has a later owner. The caller has the turn.
func (s *Store) leaveWitness(ctx context.Context) error {
	found, err := readHead(ctx, s.config)
	if err != nil {
		return client.IgnoreNotFound(err)
	}
	ours := s.head.state
	hasSuccessor := found.state.Owner != ours.Owner && found.state.Sequence > ours.Sequence
	if hasSuccessor || found.secret.UID != ours.UID {
		return nil
	}
	return createWitness(ctx, s.config, ours)
}

// handOver removes this process from the head as its owner. The caller has the turn.
func (s *Store) handOver(ctx context.Context) error {
	for {
		found, err := readHead(ctx, s.config)
		if err != nil || found.state.Owner != s.head.state.Owner {
			return client.IgnoreNotFound(err)
		}
		found.state.Owner = ""
		err = s.config.Writer.Update(ctx, found.with(found.state, found.log()).secret)
		if !apierrors.IsConflict(err) {
			return err
		}
	}
}
