// Package boltstore keeps the state of a cluster in a file, with
// go.etcd.io/bbolt.
package boltstore

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/bbolt"

	"github.com/swactor/provisioning"
)

// retryInterval is the time between two attempts of OpenWait.
const retryInterval = 50 * time.Millisecond

// Store is a [provisioning.Store] in a file. Its methods may be called
// concurrently.
type Store struct {
	path  string
	place provisioning.Place

	mu     sync.Mutex
	file   *os.File // the file of db; nil after Close
	db     *bbolt.DB
	stamp  stamp // in the file
	broken error // the failure after which db must not be used

	doubtedMeta []byte // the meta pages, while they may not be on the disk
}

var _ provisioning.PlacedStore = (*Store)(nil)

// Open opens the store in the file at path. If there is no file, Open creates it.
// Only the owner of the file can read it. Close the store to let another process
// open it. The kernel also releases the file when the process ends. This can take
// a moment if the process was just starting a program, so use OpenWait in a
// service.
//
// Open reads the whole file and refuses a damaged one with
// [provisioning.ErrStoreCorrupt]. It returns [provisioning.ErrInUse] at once if
// the store is open, in this process or another, and
// [provisioning.ErrStoreVersion] if a later version of this package wrote the
// file. It changes no file that it refuses.
//
// Open also refuses a plain copy of a store while the original exists on this
// host, with a [*CopyError]. A store that was moved opens, and so does a file
// that [Store.Backup] has written.
func Open(path string) (*Store, error) {
	return open(context.Background(), path)
}

// OpenWait is like [Open], but waits until the store is free or ctx is done. Use
// it for rolling deploys, where the new process starts before the old one ends.
func OpenWait(ctx context.Context, path string) (*Store, error) {
	for {
		s, err := open(ctx, path)
		if !errors.Is(err, provisioning.ErrInUse) {
			return s, err
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", err, ctx.Err())
		case <-time.After(retryInterval):
		}
	}
}

func open(ctx context.Context, path string) (*Store, error) {
	err := checkRegular(path)
	if errors.Is(err, fs.ErrNotExist) {
		err = create(path, func(name string) error { return initialize(name, nil) })
	}
	if err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	// The file is locked before it is read, because its owner may be writing to it.
	var found stamp
	if err = lock(file); err == nil {
		found, err = read(ctx, file, skipRecord)
	}
	if err == nil {
		err = found.refuseCopy(ctx, file)
	}
	// An earlier process may have been killed after it created the file and before
	// it synced the directory. A power loss would then remove the file with all
	// commits.
	if err == nil {
		err = syncDir(filepath.Dir(path))
	}
	// The name must stay right if the process changes its directory.
	if err == nil {
		path, err = filepath.EvalSymlinks(path)
	}
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	db, err := bbolt.Open(path, 0, &bbolt.Options{
		Timeout:  1, // do not wait
		OpenFile: func(string, int, os.FileMode) (*os.File, error) { return file, nil },
	})
	if err != nil { // bbolt has closed the file
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	s := &Store{path: path, place: provisioning.Place{Location: path, BackupMark: found.backupMark}, file: file, db: db, stamp: found}
	if err := s.doubtMeta(); err != nil { // the last commit of an earlier process may have failed
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// checkRegular refuses a directory or a pipe, which could block its reader forever.
func checkRegular(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%w: %s is no regular file", provisioning.ErrStoreCorrupt, path)
	}
	return err
}

// create makes a store at path, unless another process does so first. The file
// appears there when it is complete. So a file without contents was damaged later.
func create(path string, write func(name string) error) error {
	if err := createNew(path, write); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// createNew is like create, but a file at path is an error.
func createNew(path string, write func(name string) error) (err error) {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".new-*") // has mode 0600
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(file.Name())) }()
	if err := file.Close(); err != nil {
		return err
	}
	if err := write(file.Name()); err != nil {
		return fmt.Errorf("create %s: %w", path, err)
	}
	return os.Link(file.Name(), path)
}

// initialize writes an empty store to an empty file.
func initialize(path string, options *bbolt.Options) error {
	db, err := bbolt.Open(path, 0, options)
	if err != nil {
		return err
	}
	err = db.Update(func(tx *bbolt.Tx) error {
		b, err := tx.CreateBucket([]byte(bucketName))
		if err != nil {
			return err
		}
		return b.Put([]byte(formatKey), seal([]byte(formatKey), []byte(format)))
	})
	return errors.Join(err, db.Close())
}

// Load reads all records into memory and then yields them, in order of their
// keys. So the loop may call the other methods. After ctx is done, Load stops
// reading.
func (s *Store) Load(ctx context.Context) iter.Seq2[provisioning.Record, error] {
	return yieldAll(ctx, s.records)
}

func yieldAll(ctx context.Context, all func(context.Context) ([]provisioning.Record, error)) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		records, err := all(ctx)
		if err != nil {
			yield(provisioning.Record{}, err)
			return
		}
		for _, r := range records {
			if !yield(r, nil) {
				return
			}
		}
	}
}

func (s *Store) records(ctx context.Context) ([]provisioning.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return nil, s.closed()
	}
	records, _, err := readRecords(ctx, s.file)
	return records, err
}

func readRecords(ctx context.Context, file *os.File) ([]provisioning.Record, stamp, error) {
	var records []provisioning.Record
	found, err := read(ctx, file, func(key, value []byte) {
		records = append(records, provisioning.Record{Key: string(key), Value: value})
	})
	return records, found, err
}

// Commit stores all changes or none, in one transaction. If it returns nil, they
// survive a power loss. A key may have up to 32,767 bytes.
//
// Commit does nothing if ctx is already done. It does not stop a transaction
// that has begun, because a write to a disk cannot be interrupted.
//
// If somebody has deleted the file, Commit and Close write it again. If another file
// is in its place, they return [provisioning.ErrFenced].
func (s *Store) Commit(ctx context.Context, changes []provisioning.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.commit(ctx, changes, s.stamp.at(s.path))
}

// commit also stores the stamp. Open does not, because it has to work on a full disk. The caller holds mu.
func (s *Store) commit(ctx context.Context, changes []provisioning.Record, next stamp) (err error) {
	if s.file == nil {
		return s.closed()
	}
	if s.broken != nil {
		return s.broken
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	// The order between keys does not matter in a transaction. bbolt keeps new
	// records in a sorted slice: 100,000 in another order take 19 s instead of 2
	// s.
	changes = slices.Clone(changes)
	slices.SortStableFunc(changes, func(a, b provisioning.Record) int { return strings.Compare(a.Key, b.Key) })

	if err := s.putBack(ctx); err != nil {
		return err
	}
	if err := s.secureMeta(); err != nil {
		return fmt.Errorf("commit to %s: %w", s.path, err)
	}

	// bbolt reads the file through a memory map. A bad sector, or a file that was
	// cut while it is open, causes a fault there, which would end the process.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if cause := recover(); cause != nil {
			s.broken = fmt.Errorf("%w: %s: panic in bbolt: %v", provisioning.ErrStoreCorrupt, s.path, cause)
			err = s.broken
		}
	}()
	err = s.db.Update(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(bucketName))
		for _, r := range changes {
			key := []byte(recordPrefix + r.Key)
			var err error
			if r.Value == nil {
				err = b.Delete(key)
			} else {
				err = b.Put(key, seal(key, r.Value))
			}
			if err != nil {
				return fmt.Errorf("record %.100q: %w", r.Key, err)
			}
		}
		if next == s.stamp {
			return nil
		}
		return next.put(b)
	})
	if err != nil {
		s.broken = s.doubtMeta()
		return errors.Join(fmt.Errorf("commit to %s: %w", s.path, err), s.broken)
	}
	s.stamp = next
	return nil
}

// putBack writes the file again if it was deleted, and goes on with the new one.
// Otherwise the next process would start without the records, and could start before
// this one ends.
func (s *Store) putBack(ctx context.Context) error {
	opened, err := s.file.Stat()
	if err != nil {
		return err
	}
	switch found, err := os.Stat(s.path); {
	case err == nil && os.SameFile(opened, found):
		return nil
	case err == nil:
		return fmt.Errorf("%w: somebody has replaced %s", provisioning.ErrFenced, s.path)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	err = create(s.path, func(name string) error {
		file, err := os.OpenFile(name, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		_, err = io.Copy(file, io.NewSectionReader(s.file, 0, opened.Size()))
		return errors.Join(err, file.Sync(), file.Close())
	})
	if err != nil {
		return err
	}
	next, err := open(context.WithoutCancel(ctx), s.path)
	if errors.Is(err, provisioning.ErrInUse) { // another process was faster
		return err
	} else if err != nil {
		return errors.Join(err, os.Remove(s.path))
	}
	old := s.db
	s.file, s.db, s.doubtedMeta = next.file, next.db, next.doubtedMeta
	return old.Close()
}

// Close releases the file. After the first call it does nothing.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file == nil {
		return nil
	}
	var err error
	if s.broken == nil {
		err = s.putBack(context.Background())
	}
	file := s.file
	s.file = nil
	if s.broken != nil {
		// bbolt's Close could wait forever for a lock that it held when it panicked.
		// The memory map stays, so the file remains in use until the process ends.
		return errors.Join(err, file.Close())
	}
	return errors.Join(err, s.db.Close())
}

func (s *Store) closed() error {
	return fmt.Errorf("store %s: %w", s.path, os.ErrClosed)
}
