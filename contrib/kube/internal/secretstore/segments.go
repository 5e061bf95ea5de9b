// This file reads, writes and deletes the pieces of segments.

package secretstore

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
)

const (
	// maxLog keeps the head small, because etcd keeps a copy of it for each commit until it compacts its history.
	maxLog = 16 << 10

	// maxPiece leaves room below the limit of a Secret, which is 1 MiB.
	maxPiece = 900 << 10

	// maxSegments limits the names in the head, and the Secrets in the namespace.
	maxSegments = 100

	// maxDeletions is how many pieces one write cleans up, so that the next commit does not wait for long.
	maxDeletions = 4
)

// contents are the records of a store, with what decides on the next snapshot. No value is ever changed in place.
type contents struct {
	records changes // has no deletions
	log     changes // the part of the records that is in no segment

	recordBytes  int // the size of records
	segmentBytes int // the size of all segments before compression, with their outdated records
}

func (c *contents) apply(later changes) {
	for key, value := range later {
		if old, has := c.records[key]; has {
			c.recordBytes -= len(key) + len(old)
			delete(c.records, key)
		}
		if value != nil {
			c.recordBytes += len(key) + len(value)
			c.records[key] = value
		}
	}
}

// snapshotWith returns the records as they would be after some changes.
func (c *contents) snapshotWith(later changes) changes {
	next := contents{records: maps.Clone(c.records)}
	next.apply(later)
	return next.records
}

// isMostlyOutdated reports whether a snapshot would halve the segments, and save some more bytes besides.
func (c *contents) isMostlyOutdated(more int) bool { return c.segmentBytes > 2*c.recordBytes+more }

// readContents also returns the names of the pieces that the head does not use.
func readContents(ctx context.Context, config Config, h head) (all contents, unused []string, err error) {
	var secrets corev1.SecretList
	if err := config.Reader.List(ctx, &secrets, client.InNamespace(config.Key.Namespace), pieceSelector(h.state.Founded)); err != nil {
		return contents{}, nil, err
	}
	pieces := make(map[string][]byte)
	for _, secret := range secrets.Items {
		if strings.HasPrefix(secret.Name, config.Key.Name+"-") { // The others belong to a copy under another name.
			pieces[secret.Name] = secret.Data[pieceKey]
		}
	}

	all.records = make(changes)
	for _, names := range h.state.Segments {
		segment, err := takeSegment(pieces, names)
		if err != nil {
			return contents{}, nil, fmt.Errorf("%w: %s: %w", provisioning.ErrStoreCorrupt, config.Key, err)
		}
		all.apply(segment)
		all.segmentBytes += segment.size()
	}
	all.log, err = decode(h.log())
	if err != nil {
		return contents{}, nil, fmt.Errorf("%w: the log in the secret %s: %w", provisioning.ErrStoreCorrupt, config.Key, err)
	}
	all.apply(all.log)
	return all, slices.Sorted(maps.Keys(pieces)), nil
}

// takeSegment decodes a segment, and removes its pieces from the map.
func takeSegment(pieces map[string][]byte, names []string) (changes, error) {
	var text []byte
	for _, name := range names {
		if len(pieces[name]) == 0 {
			return nil, fmt.Errorf("the secret %s is missing or empty", name)
		}
		text = append(text, pieces[name]...)
		delete(pieces, name)
	}
	segment, err := decode(text)
	if err != nil {
		return nil, fmt.Errorf("the secrets %s: %w", strings.Join(names, ", "), err)
	}
	return segment, nil
}

// createPieces also returns the names after an error, because those Secrets may exist. The caller has the turn.
func (s *Store) createPieces(ctx context.Context, text []byte) (names []string, err error) {
	for piece := range slices.Chunk(text, maxPiece) {
		if s.lease.Err() != nil {
			return names, context.Cause(s.lease)
		}
		if err := s.renewIfDue(ctx); err != nil { // A large segment may take longer than the lease.
			return names, err
		}
		name := s.config.Key.Name + "-" + strings.ToLower(rand.Text()[:12])
		names = append(names, name)
		if err := s.createPiece(ctx, name, piece); err != nil {
			return names, fmt.Errorf("creating a secret in %s: %w", s.config.Key.Namespace, err)
		}
	}
	return names, nil
}

func (s *Store) createPiece(ctx context.Context, name string, piece []byte) error {
	ctx, cancel := s.limitRequest(ctx)
	defer cancel()
	return s.config.Writer.Create(ctx, &corev1.Secret{
		Namespace: s.config.Key.Namespace,
		Name:      name,
		Labels:    pieceSelector(s.head.state.Founded),
		Immutable: new(true),
		Data:      map[string][]byte{pieceKey: piece},
	})
}

// collectGarbage follows a confirmed write. A piece that cannot be deleted does no harm, and is tried again after the next one.
func (s *Store) collectGarbage(ctx context.Context) {
	ctx, cancel := s.limitRequest(ctx)
	defer cancel()
	for range min(len(s.garbage), maxDeletions) {
		err := s.config.Writer.Delete(ctx, &corev1.Secret{Namespace: s.config.Key.Namespace, Name: s.garbage[0]})
		if client.IgnoreNotFound(err) != nil {
			return
		}
		s.garbage = s.garbage[1:]
	}
}
