// This file keeps each archive once, in memory and in the store, however many clusters have those files. An archive is the
// packed Files of a program. It is named by its digest, and stored in several records, its pieces.
//
// A cluster retains the archives of a new entry, saves them, stores the entry, and then releases those that it no longer
// needs. Manager.Run sweeps out the archives that no cluster refers to.

package clusters

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/internal/format/archive"
)

// archiveStore counts the clusters that refer to each archive. The counts are not stored, because the entries name the archives.
type archiveStore struct {
	store *sharedStore
	turn  turn          // is held while an archive is written or deleted
	freed chan struct{} // signals that an archive has lost its last user

	mu         sync.Mutex          // guards the maps, and the items except for their keys
	items      map[string]*item    // by their digests
	references map[string][]string // the digests that each cluster refers to
}

// An item is the state of one archive.
type item struct {
	archive  *archive.Archive // nil if the store has only some pieces
	isStored bool
	keys     []string // the pieces that the store may have; the turn guards them
	users    int      // the number of clusters that refer to it
}

func newArchiveStore(store *sharedStore, pieces map[string][]provisioning.Record) *archiveStore {
	s := &archiveStore{store: store, turn: newTurn(), freed: make(chan struct{}, 1), items: make(map[string]*item), references: make(map[string][]string)}
	for digest, records := range pieces {
		slices.SortFunc(records, func(a, b provisioning.Record) int { return strings.Compare(a.Key, b.Key) })
		files, err := archive.Assemble(records, digest) // a crash leaves pieces, and a cluster that needs them says so
		s.items[digest] = &item{archive: files, isStored: err == nil, keys: keysOf(records)}
	}
	return s
}

func keysOf(records []provisioning.Record) (keys []string) {
	for _, r := range records {
		keys = append(keys, r.Key)
	}
	return keys
}

// find is an [archive.Source].
func (s *archiveStore) find(digest string) (*archive.Archive, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if it := s.items[digest]; it != nil && it.archive != nil {
		return it.archive, nil
	}
	return nil, fmt.Errorf("%w %.12s", archive.ErrNotStored, digest)
}

// retain notes that a cluster refers to the archives that its entry names. The entry gets the shared copies in place of its own.
func (s *archiveStore) retain(cluster string, e *entry) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addReferences(cluster, e.digests())
	shared := make(archives)
	for _, digest := range e.Files {
		it := s.items[digest]
		if it.archive == nil {
			it.archive = e.archives[digest]
		}
		if it.archive != nil {
			shared[digest] = it.archive
		}
	}
	e.archives = shared
}

// retainAll notes that a cluster refers to every archive. It is for a cluster whose entry cannot be read, and so may name
// any.
func (s *archiveStore) retainAll(cluster string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addReferences(cluster, slices.Collect(maps.Keys(s.items)))
}

// addReferences counts a cluster as a user of each digest, unless it is one already. The caller holds mu.
func (s *archiveStore) addReferences(cluster string, digests []string) {
	for _, digest := range digests {
		if s.items[digest] == nil {
			s.items[digest] = new(item)
		}
		if !slices.Contains(s.references[cluster], digest) {
			s.references[cluster] = append(s.references[cluster], digest)
			s.items[digest].users++
		}
	}
}

// release drops the references of a cluster, other than those to the digests in except.
func (s *archiveStore) release(cluster string, except []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	references := s.references[cluster]
	delete(s.references, cluster)
	for _, digest := range references {
		if slices.Contains(except, digest) {
			s.references[cluster] = append(s.references[cluster], digest)
			continue
		}
		s.items[digest].users--
		if s.items[digest].users == 0 {
			signal(s.freed)
		}
	}
}

// save writes those of the archives that the store lacks. A cluster must have retained them.
func (s *archiveStore) save(ctx context.Context, retained archives) error {
	for _, digest := range slices.Sorted(maps.Keys(retained)) {
		if s.isStored(digest) { // without a wait for the writes of other archives
			continue
		}
		if err := s.write(ctx, retained[digest]); err != nil {
			return err
		}
	}
	return nil
}

func (s *archiveStore) isStored(digest string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.items[digest].isStored
}

// write stores one archive, unless another cluster has done so during the wait for the turn.
func (s *archiveStore) write(ctx context.Context, files *archive.Archive) error {
	if err := s.turn.take(ctx); err != nil {
		return err
	}
	defer s.turn.end()
	if s.isStored(files.Digest()) {
		return nil
	}
	s.mu.Lock()
	it := s.items[files.Digest()]
	s.mu.Unlock()
	if err := s.deletePieces(ctx, it); err != nil { // another compressor may have left more of them
		return err
	}
	pieces := files.RecordsAt(archivePrefix)
	it.keys = keysOf(pieces) // This precedes the commit, which may fail after it has stored some of them.
	if err := s.commit(ctx, pieces); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	it.isStored = true
	return nil
}

// sweep deletes the archives without a user. A cluster that refers to one meanwhile stores it again.
func (s *archiveStore) sweep(ctx context.Context) error {
	if err := s.turn.take(ctx); err != nil {
		return err
	}
	defer s.turn.end()
	unused := make(map[string]*item)
	s.mu.Lock()
	for digest, it := range s.items {
		if it.users == 0 {
			unused[digest] = it
			it.isStored = false // This precedes the deletion, so that save cannot rely on pieces that are about to go.
		}
	}
	s.mu.Unlock()
	for _, digest := range slices.Sorted(maps.Keys(unused)) {
		if err := s.deletePieces(ctx, unused[digest]); err != nil {
			return err
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.items, func(digest string, it *item) bool { return unused[digest] != nil && it.users == 0 })
	return nil
}

// deletePieces deletes all pieces of an archive that the store may have. The caller holds the turn.
func (s *archiveStore) deletePieces(ctx context.Context, it *item) error {
	var deletions []provisioning.Record
	for _, key := range it.keys {
		deletions = append(deletions, provisioning.Record{Key: key})
	}
	return s.commit(ctx, deletions)
}

// commit stores records in batches, each with its own timeout.
func (s *archiveStore) commit(ctx context.Context, records []provisioning.Record) error {
	for batch := range slices.Chunk(records, seam.PiecesPerCommit) {
		limited, cancel := context.WithTimeout(ctx, commitTimeout)
		err := s.store.commit(limited, batch)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}
