// This file finds an attempt by its token.

package provisioning

import "sync"

// tokenIndex has the keys of attempts by their tokens. It is filled when a token is
// looked up, so passes pay nothing for it. It may have attempts that are over.
type tokenIndex struct {
	mu   sync.Mutex // taken before ClusterDriver.world
	keys map[string]ExternalKey
	next NodeAttemptID // all current attempts below it are in keys
}

// attemptOf returns the key of the current attempt that has a token.
func (d *ClusterDriver) attemptOf(token string) (ExternalKey, bool) {
	x := &d.tokens
	x.mu.Lock()
	defer x.mu.Unlock()
	if _, known := x.keys[token]; !known {
		for _, key := range d.unindexed() { // hashes while passes go on
			x.keys[key.Token()] = key
		}
	}
	key, known := x.keys[token]
	d.world.Lock()
	defer d.world.Unlock()
	n := d.state.find(key.Node)
	return key, known && n != nil && n.key() == key
}

// unindexed returns the keys that the caller has to add to the index. It empties an
// index in which most attempts are over.
func (d *ClusterDriver) unindexed() (keys []ExternalKey) {
	x := &d.tokens
	d.world.Lock()
	defer d.world.Unlock()
	if x.keys == nil || len(x.keys) > 2*d.state.Len() {
		x.keys, x.next = make(map[string]ExternalKey), 0
	}
	if x.next == d.state.NextAttemptID {
		return nil
	}
	for n := range d.state.inOrder() {
		if n.attempt >= x.next && n.orphan == nil {
			keys = append(keys, n.key())
		}
	}
	x.next = d.state.NextAttemptID
	return keys
}
