// This file keeps a reader that does not read from stopping the service.

package cli

import (
	"context"
	"io"
	"log/slog"
	"sync"
)

// maxQueuedLog is the number of bytes that may wait for the reader. That is hours of the log of a large task.
const maxQueuedLog = 16 << 20

// logQueue is a writer that never waits. In "run -until-done 2>&1 | less", the output of a task fills the pipe. The next
// line of the log would then hold the controller up, and the machines would be billed until somebody turns the page.
type logQueue struct {
	out io.Writer

	mu      sync.Mutex
	waiting []byte
	dropped int           // lines
	idle    chan struct{} // closed once all is written; nil while no goroutine writes
}

// Write takes one line of the log. It drops the line if the queue is full, and a later line says so.
func (q *logQueue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) >= maxQueuedLog {
		q.dropped++
		return len(line), nil
	}
	q.waiting = append(q.waiting, line...)
	if q.idle == nil {
		q.idle = make(chan struct{})
		go q.drain()
	}
	return len(line), nil
}

func (q *logQueue) drain() {
	for {
		q.mu.Lock()
		text, dropped := q.waiting, q.dropped
		q.waiting, q.dropped = nil, 0
		if text == nil {
			close(q.idle)
			q.idle = nil
			q.mu.Unlock()
			return
		}
		q.mu.Unlock()
		if dropped > 0 {
			slog.Warn("some lines of this log are left out, because nobody has read it", "lines", dropped)
		}
		_, _ = q.out.Write(text) // there is no other place for this error
	}
}

// flush returns once all is written, or when ctx ends.
func (q *logQueue) flush(ctx context.Context) {
	q.mu.Lock()
	idle := q.idle
	q.mu.Unlock()
	if idle != nil {
		select {
		case <-idle:
		case <-ctx.Done():
		}
	}
}
