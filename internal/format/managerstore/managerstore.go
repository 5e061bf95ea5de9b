// Package managerstore has what a reader outside package clusters needs to know about the store of a manager.
// clusters/store.go describes the keys.
package managerstore

import (
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"strings"
)

// The parts of the keys.
const (
	ClusterPrefix, EntryKey, RunPrefix = "cluster/", "spec", "run/"
	ArchivePrefix                      = "archive/"
)

// Erasing is the stage of an entry whose cluster has no machines left, and may have lost some of its records.
const Erasing = 2

// Owns reports whether a key is a manager's. No key of a single run is.
func Owns(key string) bool {
	return strings.HasPrefix(key, ClusterPrefix) || strings.HasPrefix(key, ArchivePrefix)
}

// Split returns the cluster that a key belongs to, and the rest of the key. Both are empty for a key of no cluster.
func Split(key string) (cluster, rest string) {
	if key, is := strings.CutPrefix(key, ClusterPrefix); is {
		cluster, rest, _ = strings.Cut(key, "/")
	}
	return cluster, rest
}

// Unseal returns the JSON of an entry, or false if its checksum is wrong.
func Unseal(entry []byte) (text []byte, ok bool) {
	end := len(entry) - crc32.Size
	if end <= 0 || binary.BigEndian.Uint32(entry[end:]) != crc32.ChecksumIEEE(entry[:end]) {
		return nil, false
	}
	return entry[:end], true
}

// IsErasing reports whether an entry is intact, and has the stage [Erasing].
func IsErasing(entry []byte) bool {
	var e struct {
		Stage int `json:"stage"`
	}
	text, ok := Unseal(entry)
	return ok && json.Unmarshal(text, &e) == nil && e.Stage == Erasing
}
