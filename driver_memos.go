// This file keeps the records of the user, and adds their changes to the commit of a pass.

package provisioning

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Every store takes a record of this size. One that it refused would block all commits.
const (
	maxMemoKey   = 1 << 10
	maxMemoValue = 512 << 10
)

// memoVersion counts the calls of SetMemos.
type memoVersion uint64

// memos is guarded by ClusterDriver.in.
type memos struct {
	values   map[string][]byte
	unstored map[string]memoVersion // the last change of each key that the store may lack
	latest   memoVersion
	taken    memoVersion // the latest that a pass has seen
	stored   memoVersion
}

func (d *ClusterDriver) findMemos(prefix string) (found []Record) {
	d.in.Lock()
	for key, value := range d.memos.values {
		if strings.HasPrefix(key, prefix) {
			found = append(found, Record{key, bytes.Clone(value)})
		}
	}
	d.in.Unlock()
	slices.SortFunc(found, func(a, b Record) int { return strings.Compare(a.Key, b.Key) })
	return found
}

// setMemos queues changes and a pass that stores them.
func (d *ClusterDriver) setMemos(changes []Record) (memoVersion, error) {
	for _, r := range changes {
		if r.Key == "" || len(r.Key) > maxMemoKey || !utf8.ValidString(r.Key) || strings.ContainsFunc(r.Key, unicode.IsControl) {
			return 0, fmt.Errorf("%w: the key of memo %.64q must have 1 to %d bytes of UTF-8 without control characters", ErrInvalidConfig, r.Key, maxMemoKey)
		}
		if len(r.Value) > maxMemoValue {
			return 0, fmt.Errorf("%w: memo %q has %d bytes, more than %d", ErrInvalidConfig, r.Key, len(r.Value), maxMemoValue)
		}
	}
	d.in.Lock()
	defer d.in.Unlock()
	m := &d.memos
	if m.values == nil {
		m.values = make(map[string][]byte)
	}
	if m.unstored == nil {
		m.unstored = make(map[string]memoVersion)
	}
	m.latest++
	for _, r := range changes {
		if r.Value == nil {
			delete(m.values, r.Key)
		} else {
			m.values[r.Key] = bytes.Clone(r.Value)
		}
		if d.storage != nil {
			m.unstored[r.Key] = m.latest
		}
	}
	d.triggered = true
	return m.latest, nil
}

// hasMemos reports whether a pass has stored that version, or has seen it if there is no store.
func (d *ClusterDriver) hasMemos(version memoVersion) bool {
	d.in.Lock()
	defer d.in.Unlock()
	return d.memos.stored >= version || d.storage == nil && d.memos.taken >= version
}

// appendMemos adds the memos that the running pass has to store. They come after the
// nodes, because a claim that is stored before its node would look lost after a crash.
func (d *ClusterDriver) appendMemos(changes []Record) []Record {
	d.in.Lock()
	defer d.in.Unlock()
	if len(d.memos.unstored) == 0 {
		return changes
	}
	for _, key := range slices.Sorted(maps.Keys(d.memos.unstored)) {
		record := Record{Key: memoKey + key}
		if value, ok := d.memos.values[key]; ok {
			record = sealedRecord(record.Key, slices.Clip(value))
		}
		changes = append(changes, record)
	}
	d.memos.taken = d.memos.latest
	return changes
}

// storedMemos records that the commit of the running pass has succeeded.
func (d *ClusterDriver) storedMemos() {
	d.in.Lock()
	defer d.in.Unlock()
	m := &d.memos
	m.stored = m.taken
	maps.DeleteFunc(m.unstored, func(_ string, changed memoVersion) bool { return changed <= m.stored })
	if len(m.unstored) == 0 {
		m.unstored = nil // a map does not shrink, and every pass walks over it
	}
}
