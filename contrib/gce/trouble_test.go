package gceprovisioning

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce/internal/gcetest"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/pool"
)

// A pool grows and shrinks to zero although its first zone is sold out, requests fail in every
// way, and the service is killed in the middle of inserts and deletes.
func TestPoolInTrouble(t *testing.T) {
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				p.SoldOut = gcetest.Zone
				if seed%2 == 1 { // longer than a call may last
					p.CreateTime, p.DeleteTime = 150*time.Second, 150*time.Second
				}
				s := &story{t: t, group: group, random: rand.New(rand.NewPCG(seed, 0)), writes: make(chan struct{}, 1)}
				s.group.Capacity.Alternatives = []provisioning.Alternative{
					{Name: "near"}, {Name: "far", Rank: 1, Shape: provisioning.NodeShape{Zone: gcetest.OtherZone}}}
				network := &badNetwork{story: s, next: p}
				s.backend = func() provisioning.EffectBackend {
					provider, err := New(Config{Service: newService(t, "http://127.0.0.1", network, goodToken), Project: gcetest.Project, Secret: secret})
					require.NoError(t, err)
					return providertest.Simulated(t, provider, 0)
				}
				s.billed = p.Instances
				s.runs = func(lease provisioning.ProviderLeaseID) (runs bool) {
					p.Edit(string(lease), func(in *compute.Instance) { runs = in != nil && in.Status == "RUNNING" })
					return runs
				}
				s.play()
				p.requireEmpty()
				for i := range network.faults {
					require.Positive(t, network.faults[i].Load())
				}

				inserts := func(zone string) (made []string, failed int) {
					list, err := p.open(Config{}).config.Service.ZoneOperations.List(gcetest.Project, zone).Filter(`targetLink eq ".*"`).Do()
					require.NoError(t, err)
					for _, operation := range list.Items {
						if operation.Error != nil {
							failed++
						} else if operation.OperationType == "insert" {
							require.NotContains(t, made, path.Base(operation.TargetLink), "an attempt had two instances")
							made = append(made, path.Base(operation.TargetLink))
						}
					}
					return made, failed
				}
				_, refused := inserts(gcetest.Zone)
				require.Positive(t, refused)
				made, _ := inserts(gcetest.OtherZone)
				require.NotEmpty(t, made)
			})
		})
	}
}

// story is a service with a pool. Its jobs come in waves, and its process is killed again and again.
type story struct {
	t       *testing.T
	group   provisioning.NodeGroupSpec
	backend func() provisioning.EffectBackend // of a new process
	runs    func(provisioning.ProviderLeaseID) bool
	billed  func() []string
	writes  chan struct{} // has a value if a create or a delete has just been sent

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
func (s *story) play() {
	jobs, err := pool.New(pool.Config{Group: s.group.GroupID, Max: 4, MaxUses: 2, MaxJobTime: time.Hour, IdleTime: time.Minute})
	require.NoError(s.t, err)
	var store fakebackend.Store
	start := func() (*provisioning.Controller, func()) {
		c, err := provisioning.NewController(jobs.Configure(provisioning.ControllerConfig{Backend: s.backend(), Store: &store}))
		require.NoError(s.t, err)
		go c.Run(s.t.Context())
		require.NoError(s.t, jobs.SetGroup(s.t.Context(), c.Update, s.group))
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
	require.Empty(s.t, s.billed(), "%v", c.ExplainCluster())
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
	assert.True(s.t, s.runs(claim.Lease), "%s has lost %s", name, claim.Lease)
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

// badNetwork spoils a third of the requests to the next transport.
type badNetwork struct {
	*story
	next   http.RoundTripper
	faults [5]atomic.Int32 // how often each kind has happened
}

func (n *badNetwork) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method == http.MethodDelete || strings.HasSuffix(r.URL.Path, "/instances") && r.Method == http.MethodPost {
		select {
		case n.writes <- struct{}{}:
		default:
		}
	}
	fault := n.draw(3 * len(n.faults))
	if fault >= len(n.faults) {
		return n.next.RoundTrip(r)
	}
	n.faults[fault].Add(1)
	answer := httptest.NewRecorder()
	switch fault {
	case 0:
		answer.WriteHeader(http.StatusTooManyRequests)
	case 1:
		answer.WriteHeader(http.StatusServiceUnavailable)
	case 2: // the request has taken effect
		n.next.RoundTrip(r)
		answer.WriteHeader(http.StatusBadGateway)
	case 3:
		n.next.RoundTrip(r)
		return nil, io.ErrUnexpectedEOF
	case 4: // the request arrives after its client has given up
		late := r.Clone(n.t.Context())
		if r.Body != nil {
			body, _ := io.ReadAll(r.Body)
			late.Body = io.NopCloser(bytes.NewReader(body))
		}
		time.AfterFunc(time.Duration(n.draw(int(DefaultSettle*9/10/time.Second)))*time.Second, func() { n.next.RoundTrip(late) })
		return nil, io.ErrUnexpectedEOF
	}
	result := answer.Result()
	result.Request = r
	return result, nil
}
