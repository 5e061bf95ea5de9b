// This file chooses the fallback of a group, which is the spec that a halt brings back.

package provisioning

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"
)

// trialTime is how long a node has to be up to prove its spec.
const trialTime = 30 * time.Minute

// lastedAt returns when a node that stays up has proven its spec.
func (g *desiredGroup) lastedAt(n *node) instant {
	return max(n.readyAt, g.countsFrom(n)).plus(trialTime)
}

// firstToLast returns when the oldest canary has proven the desired spec, or 0.
func (g *desiredGroup) firstToLast(nodes *nodeGroup, at instant) (first instant) {
	for n := range nodes.between(0, nodes.end()) {
		if g.role(n, at).canary {
			first = earliest(first, g.lastedAt(n))
		}
	}
	return first
}

// mostLasted returns the spec that most nodes have proven, or nil.
func (g *desiredGroup) mostLasted(r *rollout, nodes *nodeGroup, at instant) *template {
	return nodes.most(func(n *node) bool { return g.isUp(n, at) && g.lastedAt(n).due(at) && r.accepts(n) })
}

// accepts reports whether the spec of a node may replace the fallback. Nobody has accepted a
// spec that was halted. And one alternative, without the rest of its list, would leave a halted
// group empty when that alternative is sold out.
func (r *rollout) accepts(n *node) bool {
	return !r.rejected.has(n.template) && (n.placed().name == "" || r.whole(n.template).isList())
}

// nextFallback returns the fallback once another spec is desired. While unlisted is true, no
// node proves anything; see cluster.chooseFallbacks.
func (r *rollout) nextFallback(g *desiredGroup, nodes *nodeGroup, unlisted bool, at instant) *template {
	switch {
	case r.worked == nil:
		return nodes.most(func(n *node) bool { return n.ready && !n.unproven })
	case g.rollout.HaltAfter == 0:
		return cmp.Or(nodes.most(func(n *node) bool { return n.ready && !n.unproven && r.accepts(n) }), r.worked)
	case unlisted:
		return r.worked
	}
	return cmp.Or(g.mostLasted(r, nodes, at), r.worked)
}

// nextRejected returns the halted specs once another one is desired. It drops those that no
// node has, and those that are desired again.
func (r *rollout) nextRejected(desired *template, nodes *nodeGroup) (rejected specSet) {
	if r.halted == 0 && r.rejected == "" {
		return ""
	}
	for n := range nodes.between(0, nodes.end()) {
		halted := r.halted > 0 && r.isOf(n) && !n.fits(r.worked)
		if (halted || r.rejected.has(n.template)) && !n.fits(desired) {
			rejected = rejected.with(n.template)
		}
	}
	return rejected
}

// specSet has the digests of a few specs in hex, one after the other. It is a string so that
// rollouts can be compared.
type specSet string

const hexDigestSize = 2 * sha256.Size

func (s specSet) has(t *template) bool {
	for ; s != ""; s = s[hexDigestSize:] {
		if string(s[:hexDigestSize]) == hex.EncodeToString(t.digest[:]) {
			return true
		}
	}
	return false
}

func (s specSet) with(t *template) specSet {
	if s.has(t) {
		return s
	}
	return s + specSet(hex.EncodeToString(t.digest[:]))
}

func (s specSet) valid() bool { return len(s)%hexDigestSize == 0 }

// most returns the spec that most of the chosen nodes have, or nil. On a tie, the lowest
// index decides.
func (g *nodeGroup) most(chosen func(*node) bool) *template {
	var specs []*template // few, in the order of their lowest index
	var counts []int
	for n := range g.between(0, g.end()) {
		if !chosen(n) {
			continue
		}
		i := slices.IndexFunc(specs, func(t *template) bool { return n.fits(t) })
		if i < 0 {
			i = len(specs)
			specs, counts = append(specs, g.rollout.whole(n.template)), append(counts, 0)
		}
		counts[i]++
	}
	if specs == nil {
		return nil
	}
	return specs[slices.Index(counts, slices.Max(counts))]
}
