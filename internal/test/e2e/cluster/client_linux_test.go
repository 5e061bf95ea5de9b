//go:build proof

// This file has the client that writes during a case, and judges the case.

package cluster

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const (
	writeInterval = 500 * time.Millisecond
	writeTimeout  = 5 * time.Second
	// minGap is the shortest time between two acknowledgements that counts as time without service.
	minGap = 2 * time.Second
	// prelude is the time for writes before the trouble begins.
	prelude = 10 * time.Second
	// aftermath is the time for a restart that comes late. Machines get their orders every 5 seconds.
	aftermath = 12 * time.Second
	// longerThanATurn is the time in which a member that nothing holds would be gone.
	longerThanATurn = 45 * time.Second
)

// database is a cluster that stores numbers.
type database struct {
	name   string
	server string // the name of its process
	// writers and readers are prefixes of the slots that take writes, and of those that must have them all.
	writers, readers string
	write            func(ctx context.Context, host string, number int) error
	read             func(ctx context.Context, host string) ([]int, error)
}

// trial is one case of trouble; docs/results.md shows some. For MPICH, a write is a step of all ranks that
// reaches the checkpoint.
type trial struct {
	name        string
	act         func() // returns once the cluster has settled
	newMachines int
	restarted   []machine
	crashes     bool // so repeated starts of one command count once
	staysDown   bool // the cluster takes no write at the end
}

// measure runs a trial while a client writes.
func (l *lab) measure(db database, tr trial) {
	l.Helper()
	c := &client{db: db, last: map[machine]outcome{}}
	l.client = c
	ctx, stop := context.WithCancel(l.Context())
	defer stop()
	ended := make(chan error, 1)
	go func() { ended <- c.run(ctx) }()
	l.awaitWrite(c)
	time.Sleep(prelude)
	rented, started := l.rented(), len(l.starts())

	tr.act()
	if !tr.staysDown {
		l.awaitWrite(c)
	}
	time.Sleep(aftermath)
	stop()
	require.NoError(l, <-ended)

	restarts := restartsAmong(l.starts(), started)
	if tr.crashes {
		restarts = slices.Compact(restarts)
	}
	assert.ElementsMatch(l, tr.restarted, restarts, "the commands that have started again")
	verify.Exactly(l, tr.name+": new machines", l.rented()-rented, tr.newMachines)
	verify.Exactly(l, tr.name+": restarts", len(restarts), len(tr.restarted))
	verify.Note(l, tr.name+": acknowledged writes", len(c.acknowledged))
	verify.Exactly(l, tr.name+": lost writes", l.countLost(db, c.acknowledged), 0)
	if !tr.staysDown {
		verify.Note(l, tr.name+": time without service", c.withoutService.Round(time.Second))
	}
}

func (l *lab) awaitWrite(c *client) {
	l.Helper()
	began := time.Now()
	await(l.T, "a write is acknowledged", func() error {
		c.mu.Lock()
		defer c.mu.Unlock()
		return unless(c.acknowledgedAt.After(began), "the last error is: %v", c.refusal)
	})
}

// awaitAcknowledged waits until each of the machines has acknowledged a write that was sent after this call.
func (l *lab) awaitAcknowledged(machines ...machine) {
	l.Helper()
	since := time.Now()
	for _, m := range machines {
		await(l.T, m.slot+" takes writes", func() error {
			if last := l.client.lastOf(m); last.sentAt.After(since) {
				return last.err
			}
			return errors.New("no write has ended")
		})
	}
}

// requireRefused checks that the next write to each of the machines fails.
func (l *lab) requireRefused(machines ...machine) {
	l.Helper()
	since := time.Now()
	for _, m := range machines {
		await(l.T, "a write to "+m.slot+" has ended", func() error { return unless(l.client.lastOf(m).sentAt.After(since), "none has") })
		require.Error(l, l.client.lastOf(m).err, "%s still takes writes", m.slot)
	}
}

// countLost returns how many of the numbers are missing on any of the readers.
func (l *lab) countLost(db database, numbers []int) int {
	l.Helper()
	readers, err := running(db.readers)
	require.NoError(l, err)
	require.NotEmpty(l, readers)
	lost := map[int]bool{}
	for _, m := range readers {
		var stored []int
		await(l.T, m.slot+" is read", func() (err error) {
			ctx, cancel := context.WithTimeout(l.Context(), 5*time.Minute)
			defer cancel()
			stored, err = db.read(ctx, m.host())
			return err
		})
		for _, number := range numbers {
			if !slices.Contains(stored, number) {
				lost[number] = true
			}
		}
	}
	return len(lost)
}

// client writes to every machine at once. So a gap means that no machine took a write, and not that the client
// has waited for the wrong one.
type client struct {
	db      database
	sending sync.RWMutex // each write holds it for reading

	mu             sync.Mutex
	acknowledged   []int
	acknowledgedAt time.Time
	withoutService time.Duration
	refusal        error // the last one
	last           map[machine]outcome
}

// outcome is how a write has ended.
type outcome struct {
	sentAt time.Time
	err    error
}

// lastOf returns the outcome of the youngest write to a machine that has ended.
func (c *client) lastOf(m machine) outcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.last[m]
}

// stopDuring calls act once all writes have ended, and sends none until it returns.
func (c *client) stopDuring(act func()) {
	c.sending.Lock()
	defer c.sending.Unlock()
	act()
}

// lastNumber is the last number that any client has written. The trials of a test share a database, and run in turn.
var lastNumber int

func (c *client) run(ctx context.Context) error {
	var writes sync.WaitGroup
	defer writes.Wait()
	for ; ctx.Err() == nil; time.Sleep(writeInterval) {
		writers, err := running(c.db.writers)
		if err != nil {
			return err
		}
		for _, m := range writers {
			if !c.sending.TryRLock() {
				break
			}
			lastNumber++
			number := lastNumber
			writes.Go(func() {
				defer c.sending.RUnlock()
				c.write(ctx, m, number)
			})
		}
	}
	return nil
}

func (c *client) write(ctx context.Context, m machine, number int) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	sentAt := time.Now()
	err := c.db.write(ctx, m.host(), number)
	c.mu.Lock()
	defer c.mu.Unlock()
	if sentAt.After(c.last[m].sentAt) {
		c.last[m] = outcome{sentAt, err}
	}
	if err != nil {
		c.refusal = err
		return
	}
	now := time.Now()
	if gap := now.Sub(c.acknowledgedAt); len(c.acknowledged) > 0 && gap >= minGap {
		c.withoutService += gap
	}
	c.acknowledged, c.acknowledgedAt = append(c.acknowledged, number), now
}

func parseNumbers(texts []string) ([]int, error) {
	numbers := make([]int, len(texts))
	for i, text := range texts {
		var err error
		if numbers[i], err = strconv.Atoi(text); err != nil {
			return nil, err
		}
	}
	return numbers, nil
}
