// Package pieces keeps each piece of an archive in memory only once.
//
// Each controller holds all its memos, and a service makes several controllers on one store in order to plan a change. It also
// packs a directory again to see whether that has changed. So the same 64 MiB may arrive many times.
package pieces

import (
	"bytes"
	"hash/maphash"
	"runtime"
	"sync"
	"weak"
)

// Size is the length of each piece but the last. It is far below the limit of a memo, because a B-tree rewrites a record
// whenever its neighbor changes.
const Size = 64 << 10

type reference = weak.Pointer[[Size]byte]

var (
	seed  = maphash.MakeSeed()
	inUse sync.Map // of references, by the hashes of their pieces
)

// Intern returns a copy of piece, which nobody may modify. Equal pieces of the full size share one copy for as long as that
// is in use. It is safe for concurrent use.
func Intern(piece []byte) []byte {
	if len(piece) != Size {
		return bytes.Clone(piece)
	}
	hash := maphash.Bytes(seed, piece)
	if found, has := inUse.Load(hash); has {
		if shared := found.(reference).Value(); shared != nil && bytes.Equal(shared[:], piece) {
			return shared[:]
		}
	}
	shared := (*[Size]byte)(bytes.Clone(piece))
	ref := weak.Make(shared)
	inUse.Store(hash, ref)
	runtime.AddCleanup(shared, func(ref reference) { inUse.CompareAndDelete(hash, ref) }, ref)
	return shared[:]
}

// BytesInUse returns the size of the shared pieces that the garbage collector has not freed.
func BytesInUse() (size int64) {
	for range inUse.Range {
		size += Size
	}
	return size
}
