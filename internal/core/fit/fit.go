// Package fit frees memory that slices and maps no longer need.
package fit

import "maps"

// spare is the unused capacity that is never freed. Copying more often would
// cost more than the memory.
const spare = 1024

// Shrink returns the list with less capacity if less than a quarter is used. If
// the list grows only by append, each element is copied only a few times.
func Shrink[T any](list []T) []T {
	if cap(list) <= spare || len(list) >= cap(list)/4 {
		return list
	}
	return append(make([]T, 0, max(spare, 2*len(list))), list...)
}

// Map is a map whose memory shrinks with its content. A Go map keeps the memory
// for the largest number of entries it ever had. Read Entries like any map, and
// change it with Set and Delete. The zero Map is empty and ready to use.
type Map[K comparable, V any] struct {
	Entries map[K]V
	deleted int // deletions since Entries was made
}

// Set adds or replaces an entry.
func (m *Map[K, V]) Set(key K, value V) {
	if m.Entries == nil {
		m.Entries = make(map[K]V)
	}
	m.Entries[key] = value
}

// Delete deletes an entry. It copies the rest to a new map once there were more
// deletions than entries are left.
func (m *Map[K, V]) Delete(key K) {
	delete(m.Entries, key)
	if m.deleted++; m.deleted > spare/4+len(m.Entries) {
		rest := make(map[K]V, len(m.Entries))
		maps.Copy(rest, m.Entries)
		*m = Map[K, V]{Entries: rest}
	}
}
