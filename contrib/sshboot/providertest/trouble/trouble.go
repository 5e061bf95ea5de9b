// Package trouble tests a provider under a pool of jobs, while its requests fail in every way
// and the service is killed in the middle of creates and deletes.
package trouble

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// Subject is a provider with a test server that runs in virtual time. All fields are required.
type Subject struct {
	Group provisioning.NodeGroupSpec
	// Server answers the requests. Those that arrive after their client has given up have the header "Late".
	Server http.RoundTripper
	// Settle is the settle time of the provider, at least two seconds. No request arrives later than that.
	Settle time.Duration
	// Open returns the provider of a new process, which has to send its requests through network.
	Open   func(network http.RoundTripper) (sshboot.Provider, error)
	Writes func(*http.Request) bool                // matches the requests that create or delete a machine
	Runs   func(provisioning.ProviderLeaseID) bool // reports whether a machine is running
	Billed func() []string                         // lists all that still costs money
}

// Check lets a pool grow and shrink to zero. It fails the test if a job loses its machine, or if
// anything is billed in the end. The seed chooses the faults. Call it inside [testing/synctest.Test].
func Check(t *testing.T, seed uint64, subject Subject) {
	s := &story{Subject: subject, t: t, random: rand.New(rand.NewPCG(seed, 0)), writes: make(chan struct{}, 1)}
	network := &badNetwork{story: s}
	s.play(network)
	for i := range network.faults {
		require.Positive(t, network.faults[i].Load(), "fault %d never happened", i)
	}
}

// story is a service with a pool. Its jobs come in waves, and its process is killed again and again.
type story struct {
	Subject
	t      *testing.T
	writes chan struct{} // has a value if a create or a delete has just been sent

	mu     sync.Mutex
	random *rand.Rand
}

func (s *story) draw(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.random.IntN(n)
}

func (s *story) sleepUpTo(d time.Duration) {
	time.Sleep(time.Duration(s.draw(int(d/time.Millisecond))) * time.Millisecond)
}

// play returns when all jobs have ended and the pool has shrunk to zero.
func (s *story) play(network http.RoundTripper) {
	jobs, err := pool.New(pool.Config{Group: s.Group.GroupID, Max: 4, MaxUses: 2, MaxJobTime: time.Hour, IdleTime: time.Minute})
	require.NoError(s.t, err)
	var store fakebackend.Store
	start := func() (*provisioning.Controller, func()) {
		provider, err := s.Open(network)
		require.NoError(s.t, err)
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: providertest.Simulated(s.t, provider, 0), Store: &store}))
		require.NoError(s.t, err)
		go c.Run(s.t.Context())
		require.NoError(s.t, jobs.SetGroup(s.t.Context(), c.Update, s.Group))
		return c, func() {
			store.Fail(errors.New("the process is dead"))
			c.Close(context.Background()) // fails if it has results of calls to store
			store.Fail(nil)
		}
	}
	c, kill := start()
	defer func() { kill() }()

	var working sync.WaitGroup
	for i := range 12 {
		working.Go(func() {
			time.Sleep(time.Duration(i/6) * 20 * time.Minute)
			s.sleepUpTo(3 * time.Minute)
			s.work(jobs, fmt.Sprint("job-", i))
		})
	}
	for began, kills := time.Now(), 0; time.Since(began) < 40*time.Minute; kills++ {
		select {
		case <-s.writes:
		case <-time.After(5 * time.Minute):
		}
		if kills%6 == 3 {
			require.NoError(s.t, c.PauseAll(s.t.Context()))
		}
		s.sleepUpTo([]time.Duration{100 * time.Millisecond, 20 * time.Second}[s.draw(2)])
		kill()
		s.sleepUpTo(10 * time.Second)
		c, kill = start()
		if kills%6 == 3 {
			s.sleepUpTo(3 * time.Minute)
			require.NoError(s.t, c.Resume(s.t.Context()))
		}
		s.sleepUpTo(time.Minute)
		select {
		case <-s.writes: // an old one
		default:
		}
	}
	working.Wait()
	time.Sleep(20 * time.Minute)
	require.Empty(s.t, s.Billed(), "%v", c.ExplainCluster())
}

// work runs a job, whose machine must run from its start to its end.
func (s *story) work(jobs *pool.Pool, name string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Hour)
	defer cancel()
	claim, err := jobs.Acquire(ctx, name)
	for errors.Is(err, pool.ErrStopped) {
		claim, err = jobs.Acquire(ctx, name)
	}
	if !assert.NoError(s.t, err) {
		return
	}
	s.sleepUpTo(5 * time.Minute)
	assert.True(s.t, s.Runs(claim.Lease), "%s has lost %s", name, claim.Lease)
	for err := claim.Done(ctx); errors.Is(err, pool.ErrStopped); {
		claims, _ := jobs.Claims(ctx)
		i := slices.IndexFunc(claims, func(c *pool.Claim) bool { return c.Job == name })
		if i < 0 {
			return
		}
		assert.Equal(s.t, claim.Key, claims[i].Key)
		err = claims[i].Done(ctx)
	}
}

// badNetwork spoils a third of the requests to the server.
type badNetwork struct {
	*story
	faults [5]atomic.Int32 // how often each kind has happened
}

func (n *badNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	if n.Writes(r) {
		select {
		case n.writes <- struct{}{}:
		default:
		}
	}
	fault := n.draw(3 * len(n.faults))
	if fault >= len(n.faults) {
		return n.Server.RoundTrip(r)
	}
	n.faults[fault].Add(1)
	answer := httptest.NewRecorder()
	switch fault {
	case 0:
		answer.WriteHeader(http.StatusTooManyRequests)
	case 1:
		answer.WriteHeader(http.StatusServiceUnavailable)
	case 2: // the request has taken effect
		n.Server.RoundTrip(r)
		answer.WriteHeader(http.StatusBadGateway)
	case 3:
		n.Server.RoundTrip(r)
		return nil, io.ErrUnexpectedEOF
	case 4: // the request arrives after its client has given up
		late := r.Clone(n.t.Context())
		late.Header.Set("Late", "true")
		if r.Body != nil {
			body, _ := io.ReadAll(r.Body)
			late.Body = io.NopCloser(bytes.NewReader(body))
		}
		time.AfterFunc(time.Duration(n.draw(int(n.Settle*9/10/time.Second)))*time.Second, func() { n.Server.RoundTrip(late) })
		return nil, io.ErrUnexpectedEOF
	}
	result := answer.Result()
	result.Request = r
	return result, nil
}
