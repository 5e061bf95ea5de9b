// Package measure is shared by the benchmarks of this module and of its peers.
// It measures the CPU time and memory of the process, and computes a digest of
// the final state of a subject.
package measure

import (
	"encoding/binary"
	"hash"
	"hash/fnv"
)

// Node is the final state of a node.
type Node struct {
	ID, Lease, Host, Agent string
	Attempt                uint64
	Operations             uint64 // number dispatched in this attempt
	Ready                  bool
}

// Digest is a hash over the nodes of a subject, in the order of their indices.
// Subjects with the same events must have the same digest. This proves that
// they did the same work.
type Digest struct{ hash hash.Hash32 }

// NewDigest returns the digest of no nodes.
func NewDigest() Digest { return Digest{fnv.New32a()} }

// Add adds the next node. Texts are written with their lengths, so that
// different lists have different digests.
func (d Digest) Add(n Node) {
	var b []byte
	for _, text := range []string{n.ID, n.Lease, n.Host, n.Agent} {
		b = binary.AppendUvarint(b, uint64(len(text)))
		b = append(b, text...)
	}
	b = binary.AppendUvarint(b, n.Attempt)
	b = binary.AppendUvarint(b, n.Operations)
	if n.Ready {
		b = append(b, 1)
	}
	d.hash.Write(b) // never fails
}

// Sum returns the digest. It has 32 bits because a benchmark reports floats.
func (d Digest) Sum() uint32 { return d.hash.Sum32() }
