// This file keeps the memos of a driver. A memo is a small record that a tenant, or other code of
// the user, keeps in the Store of the run; see Controller.SetMemos. A change takes effect in memory
// at once, and the commit of the next pass stores it.

package provisioning

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/swactor/provisioning/internal/core/seam"
)

// These limits, in bytes, keep a memo to a size that every Store accepts. Memos are committed with
// the nodes, so a single one that the Store refused would make the commit of every pass fail.
const (
	maxMemoKey   = 1 << 10
	maxMemoValue = 512 << 10
)

// setMemos applies changes, and queues a pass that stores them. A record with a nil value deletes
// its memo. Give the returned version to hasMemos to find out when they are stored.
func (d *ClusterDriver) setMemos(changes []Record) (memoVersion, error) {
	for _, change := range changes {
		if err := validateMemo(change); err != nil {
			return 0, err
		}
	}
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	version := d.memos.newVersion()
	for _, change := range changes {
		d.memos.apply(change)
		if d.storage != nil {
			d.memos.markUnstored(change.Key)
		}
	}
	d.schedule.trigger()
	return version, nil
}

func validateMemo(memo Record) error {
	key := memo.Key
	isText := utf8.ValidString(key) && !strings.ContainsFunc(key, unicode.IsControl)
	if key == "" || len(key) > maxMemoKey || !isText {
		return fmt.Errorf("%w: the key of memo %.64q must have 1 to %d bytes of UTF-8 without control characters", ErrInvalidConfig, key, maxMemoKey)
	}
	if len(memo.Value) > maxMemoValue {
		return fmt.Errorf("%w: memo %q has %d bytes, more than %d", ErrInvalidConfig, key, len(memo.Value), maxMemoValue)
	}
	return nil
}

// findMemos returns the memos whose keys begin with prefix, sorted by key.
func (d *ClusterDriver) findMemos(prefix string) []Record {
	d.inputMu.Lock()
	found := d.memos.values.find(prefix)
	d.inputMu.Unlock()
	return sortByKey(found)
}

// latestMemos returns the version of the last call of setMemos.
func (d *ClusterDriver) latestMemos() memoVersion {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	return d.memos.latest
}

// hasMemos reports whether the changes up to version have been stored. Without a Store, it reports
// whether a pass has begun since they were made.
func (d *ClusterDriver) hasMemos(version memoVersion) bool {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	return d.memos.stored >= version || d.storage == nil && d.memos.seen >= version
}

// storeArchives commits the new chunks of archives (see seam.ArchivePrefix) in small batches, and
// leaves the last batch to the commit of the pass. In a single commit, the Store would hold several
// copies of them all in memory. The caller holds commitMu.
func (d *ClusterDriver) storeArchives(ctx context.Context) error {
	d.inputMu.Lock()
	chunks, version := d.memos.unstoredArchives()
	d.inputMu.Unlock()
	sortByKey(chunks)
	for len(chunks) > seam.PiecesPerCommit {
		batch := chunks[:seam.PiecesPerCommit]
		chunks = chunks[seam.PiecesPerCommit:]
		var records []Record
		for _, chunk := range batch {
			records = append(records, checksummedRecord(memoKey+chunk.Key, slices.Clip(chunk.Value)))
		}
		if err := d.commit(ctx, records); err != nil {
			return err
		}
		d.inputMu.Lock()
		d.memos.markArchivesStored(batch, version)
		d.inputMu.Unlock()
	}
	return nil
}

// takeUnstoredMemos returns the records of memos that the running pass has to commit.
func (d *ClusterDriver) takeUnstoredMemos() []Record {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	return d.memos.beginCommit()
}

// markMemosStored records that the commit of the running pass has succeeded.
func (d *ClusterDriver) markMemosStored() {
	d.inputMu.Lock()
	defer d.inputMu.Unlock()
	d.memos.endCommit()
}

// A memoVersion numbers the calls of setMemos.
type memoVersion uint64

// A memoTable holds the memos, and tracks which of them the Store may lack. A memo can change again
// while its commit is running. So each change has a version, and a commit that succeeds clears only
// the changes that it has included. ClusterDriver.inputMu guards the table.
type memoTable struct {
	values memoValues

	// unstored has the keys that have to be committed, each with the version of its last change.
	unstored map[string]memoVersion

	latest memoVersion // the last version that was handed out
	seen   memoVersion // the value of latest when a pass last took its input or began to commit memos
	stored memoVersion // the last version that a pass has committed
}

// restore gives an empty table the memos that were read from the Store, and takes ownership of them.
func (t *memoTable) restore(values memoValues) { t.values = values }

// newVersion returns the version of the changes that follow.
func (t *memoTable) newVersion() memoVersion {
	t.latest++
	return t.latest
}

// apply sets or deletes a memo in memory.
func (t *memoTable) apply(change Record) {
	if change.Value == nil {
		delete(t.values, change.Key)
		return
	}
	if t.values == nil {
		t.values = make(memoValues)
	}
	t.values[change.Key] = copyUnlessArchive(change.Key, change.Value)
}

// markUnstored makes the next pass commit the memo with this key, or its deletion.
func (t *memoTable) markUnstored(key string) {
	if t.unstored == nil {
		t.unstored = make(map[string]memoVersion)
	}
	t.unstored[key] = t.latest
}

// markSeen records that a pass has taken all changes so far.
func (t *memoTable) markSeen() { t.seen = t.latest }

// beginCommit returns the records of all unstored changes, sorted by key. They include the changes
// that were made after the pass took its input, so it advances seen, which tells endCommit how far
// the commit has got.
func (t *memoTable) beginCommit() (records []Record) {
	if len(t.unstored) == 0 {
		return nil
	}
	for _, key := range slices.Sorted(maps.Keys(t.unstored)) {
		records = append(records, memoRecord(key, t.values[key]))
	}
	t.markSeen()
	return records
}

// endCommit records that the result of beginCommit has been stored.
func (t *memoTable) endCommit() {
	t.stored = t.seen
	maps.DeleteFunc(t.unstored, func(_ string, changed memoVersion) bool { return changed <= t.stored })
	if len(t.unstored) == 0 {
		t.unstored = nil // A map never shrinks, and every commit iterates over this one.
	}
}

// unstoredArchives returns the chunks of archives that have to be written, in no particular order,
// and the version that they are current for.
func (t *memoTable) unstoredArchives() (chunks []Record, version memoVersion) {
	for key := range t.unstored {
		if value, exists := t.values[key]; exists && strings.HasPrefix(key, seam.ArchivePrefix) {
			chunks = append(chunks, Record{key, value})
		}
	}
	return chunks, t.latest
}

// markArchivesStored records that chunks have been stored as they were at version.
func (t *memoTable) markArchivesStored(chunks []Record, version memoVersion) {
	for _, chunk := range chunks {
		if t.unstored[chunk.Key] <= version {
			delete(t.unstored, chunk.Key)
		}
	}
}

// memoValues maps the keys of memos to their values.
type memoValues map[string][]byte

// memoReader is an alias, so that package internal/core can name the same type.
type memoReader = interface{ Memos(prefix string) []Record }

// memosInStore reads the memos from a Store without making a driver. A run that has been torn down
// has none.
func memosInStore(ctx context.Context, store Store) (memoReader, error) {
	r, err := readStore(ctx, store)
	if err != nil {
		return nil, err
	}
	if r.isTornDown() {
		return memoValues{}, nil
	}
	return memoValues(r.memos), nil
}

// Memos is like [Controller.Memos].
func (v memoValues) Memos(prefix string) []Record { return sortByKey(v.find(prefix)) }

// find returns the memos whose keys begin with prefix, in no particular order. The values are
// copies, unless the prefix asks for archives only.
func (v memoValues) find(prefix string) (found []Record) {
	for key, value := range v {
		if strings.HasPrefix(key, prefix) {
			found = append(found, Record{key, copyUnlessArchive(prefix, value)})
		}
	}
	return found
}

// copyUnlessArchive returns a copy of value. Archives are large and nobody modifies them, so they
// are shared instead.
func copyUnlessArchive(key string, value []byte) []byte {
	if strings.HasPrefix(key, seam.ArchivePrefix) {
		return value
	}
	return bytes.Clone(value)
}

// memoRecord returns the record that stores a memo, or that deletes it if value is nil.
func memoRecord(key string, value []byte) Record {
	if value == nil {
		return Record{Key: memoKey + key}
	}
	return checksummedRecord(memoKey+key, slices.Clip(value))
}

// sortByKey sorts records in place, and returns them.
func sortByKey(records []Record) []Record {
	slices.SortFunc(records, func(a, b Record) int { return strings.Compare(a.Key, b.Key) })
	return records
}
