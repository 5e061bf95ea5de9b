// This file calls Config.OnChange.

package clusters

import "sync"

// changes queues each cluster at most once, so a slow hook neither holds a cluster up nor lets the queue grow with time.
// A nil value drops all.
type changes struct {
	wake chan struct{}

	mu     sync.Mutex
	order  []*cluster
	latest map[*cluster]*snapshot
}

func newChanges() *changes {
	return &changes{wake: make(chan struct{}, 1), latest: make(map[*cluster]*snapshot)}
}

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

// take returns nil if the queue is empty.
func (q *changes) take() (*cluster, *snapshot) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.order) == 0 {
		return nil, nil
	}
	c := q.order[0]
	s := q.latest[c]
	q.order[0], q.order = nil, q.order[1:]
	delete(q.latest, c)
	return c, s
}

func (m *Manager) deliverChanges() {
	for m.changes != nil && m.life.Err() == nil {
		if c, s := m.changes.take(); c != nil {
			_ = c.callHook("OnChange", func() error { m.config.OnChange(c.name, s.export()); return nil }) // it logs a panic
			continue
		}
		select {
		case <-m.changes.wake:
		case <-m.life.Done():
		}
	}
}
