// This file calls Config.OnChange. The hook may be slow and may use the manager, so a cluster only queues its latest
// snapshot, and one goroutine makes the calls.

package clusters

import "sync"

// changes queues each cluster at most once, so a slow hook neither holds a cluster up nor lets the queue grow with time.
// A nil value drops all.
type changes struct {
	wake chan struct{}

	mu     sync.Mutex // guards order and latest
	order  []*cluster
	latest map[*cluster]*snapshot
}

func newChanges() *changes {
	return &changes{wake: make(chan struct{}, 1), latest: make(map[*cluster]*snapshot)}
}

// add queues a snapshot. If the cluster is queued already, it keeps its place, and s replaces its older snapshot.
func (q *changes) add(c *cluster, s *snapshot) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.latest[c] == nil {
		q.order = append(q.order, c)
	}
	q.latest[c] = s
	signal(q.wake)
}

// take removes the first cluster from the queue, and returns it with its latest snapshot. It returns nil if the queue is
// empty.
func (q *changes) take() (*cluster, *snapshot) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return nil, nil
	}
	c := q.order[0]
	s := q.latest[c]
	q.order[0] = nil // The array must not keep a deleted cluster alive.
	q.order = q.order[1:]
	delete(q.latest, c)
	return c, s
}

// deliverChanges calls Config.OnChange for each queued cluster, until the manager ends.
func (m *Manager) deliverChanges() {
	for m.changes != nil && m.life.Err() == nil {
		c, s := m.changes.take()
		if c != nil {
			// The only error is a panic, which callHook logs.
			_ = c.callHook("OnChange", func() error {
				m.config.OnChange(c.name, s.export())
				return nil
			})
			continue
		}
		select {
		case <-m.changes.wake:
		case <-m.life.Done():
		}
	}
}
