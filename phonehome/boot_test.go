// These tests follow a machine from its create to its join or cancel, in virtual time. They
// play the script. The agent gets its jobs from another server, as a CI runner or slurmd does,
// so it may have a job before the service has heard "ready".

package phonehome

import (
	"context"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/status"
)

// farm is a service with the production configuration, and its first machine.
type farm struct {
	*p.Controller
	t       *testing.T
	cloud   *fakebackend.Backend
	store   fakebackend.Store
	backend *Backend
	serving atomic.Pointer[Backend] // the same, for the witnesses
	retry   p.RetryPolicy
	key     p.ExternalKey
	failure atomic.Value // of the first attempt
}

// inFarm runs a test from a minute after the create.
func inFarm(t *testing.T, retry p.RetryPolicy, test func(*farm)) {
	synctest.Test(t, func(t *testing.T) {
		f := &farm{t: t, cloud: fakebackend.New(fakebackend.Config{}), retry: retry}
		f.start()
		defer f.stop()
		go f.runWitnesses()
		time.Sleep(time.Minute)
		f.key = f.cloud.Machines()[0].Key
		test(f)
	})
}

// runWitnesses plays the loader of each witness, which reaches the service and must never get the rest of the script.
func (f *farm) runWitnesses() {
	for tick := time.Tick(10 * time.Second); ; {
		select {
		case <-f.t.Context().Done():
			return
		case <-tick:
		}
		for _, m := range f.cloud.Machines() {
			if seam.IsWitness(m.Key.Node) {
				_, answer := send(f.serving.Load(), request(config.Credential(m.Key), "script=1"))
				assert.Equal(f.t, "wait", answer)
			}
		}
	}
}

func (f *farm) start() {
	var err error
	f.backend, err = New(fakebackend.Lister{Backend: f.cloud}, config)
	require.NoError(f.t, err)
	f.serving.Store(f.backend)
	f.Controller, err = p.NewController(p.ControllerConfig{Backend: f.backend, Store: &f.store, Retry: f.retry, OnEvent: noteFailure(&f.failure),
		Shape: p.ClusterShape{RunID: "farm", Groups: []p.NodeGroupSpec{{
			GroupID: "w", Count: 1, Shape: p.NodeShape{Image: "v1"}, Boot: p.BootSpec{StartSwactorCommand: "agent"},
			Rollout: p.Rollout{Surge: 1, HaltAfter: 3}, Health: p.Health{ToleranceSeconds: 600},
		}}}})
	require.NoError(f.t, err)
	go f.Run(f.t.Context())
}

// noteFailure stores why the first attempt has failed.
func noteFailure(to *atomic.Value) func(p.Event) {
	return func(e p.Event) {
		if e.Kind == p.EventAttemptFailed {
			to.CompareAndSwap(nil, e.Reason)
		}
	}
}

func (f *farm) stop() {
	_, err := f.Close(context.Background())
	require.NoError(f.t, err)
}

func (f *farm) report(state string) (order string) {
	_, order = send(f.backend, request(config.Credential(f.key), "agent=a&state="+state))
	return order
}

func (f *farm) change(change func(*p.NodeGroupSpec)) {
	require.NoError(f.t, f.Update(f.t.Context(), func(s *p.ClusterShape) { change(s.Group("w")) }))
}

func (f *farm) billed() bool { return f.cloud.LiveKey(f.key) > 0 }

func lowerCount(g *p.NodeGroupSpec) { g.Count = 0 }

// The script sees the file "ready" up to a second after the agent has made it. The node
// leaves in that second.
func TestF5_AnAgentThatIsReadyTooLateFinishesItsJob(t *testing.T) {
	for name, change := range map[string]func(*p.NodeGroupSpec){
		"lower count": lowerCount,
		"new image":   func(g *p.NodeGroupSpec) { g.Shape.Image = "v2" },
	} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, p.RetryPolicy{}, func(f *farm) {
				require.Equal(f.t, "run", f.report("starting"))
				f.change(change)
				time.Sleep(time.Second)
				require.Equal(f.t, "drain", f.report("ready"))
				for range 6 * 20 { // the cancel alone would have been given up by now
					time.Sleep(10 * time.Second)
					require.Equal(f.t, "drain", f.report("draining"))
				}
				require.True(f.t, f.billed())
				f.report("ended")
				time.Sleep(2 * time.Minute)
				require.False(f.t, f.billed())
			})
		})
	}
}

// G16. The machine still reaches its CI server, but after "run" it does not reach the service.
func TestF5_ACutAfterRunEndsNoJob(t *testing.T) {
	for name, meanwhile := range map[string]func(*farm){
		"the boot times out":   func(*farm) {},
		"the count falls":      func(f *farm) { f.change(lowerCount) },
		"ready has arrived":    func(f *farm) { f.report("ready"); time.Sleep(time.Second); f.change(lowerCount) },
		"the service restarts": func(f *farm) { f.stop(); f.start() },
	} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, p.RetryPolicy{DrainTimeout: 2 * time.Hour, BootstrapTimeout: 5 * time.Minute}, func(f *farm) {
				require.Equal(f.t, "run", f.report("starting"))
				meanwhile(f)
				time.Sleep(2*time.Hour - time.Minute)
				require.True(f.t, f.billed())
				time.Sleep(20 * time.Minute)
				require.False(f.t, f.billed())
			})
		})
	}
}

func TestF5_AnEmptyMachineGoesAtOnce(t *testing.T) {
	for name, leave := range map[string]func(*farm){
		"it has never reported": func(f *farm) { f.change(lowerCount) },
		"its agent ends": func(f *farm) {
			f.report("starting")
			f.change(lowerCount)
			time.Sleep(time.Second)
			require.Equal(f.t, "drain", f.report("starting"))
			f.report("ended")
		},
		"the provider has lost it": func(f *farm) {
			f.report("starting")
			time.Sleep(30 * time.Second)
			f.cloud.Kill(f.key.Node)
			f.change(lowerCount)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, p.RetryPolicy{}, func(f *farm) {
				leave(f)
				time.Sleep(time.Second)
				require.Empty(f.t, f.Billed())
			})
		})
	}
}

func (f *farm) page() string {
	_, text := send(status.Handler(f.Controller), httptest.NewRequest("GET", "/status.json", nil))
	return text
}

// The only log of such a machine is on a disk that nobody can read, and that is then destroyed.
func TestAMachineThatIsNeverReadyIsExplained(t *testing.T) {
	for name, c := range map[string]struct {
		state   string
		reports int
		reason  string
		billed  time.Duration
	}{
		"no report":            {"", 0, "the machine has not reported", 30 * time.Minute},
		"cloud-init hangs":     {"starting&waits=cloud-init", 1000, "the machine waits for cloud-init", 30 * time.Minute},
		"the agent hangs":      {"starting", 1000, "the agent has not created the file ready", 30 * time.Minute},
		"it then falls silent": {"starting", 3, "the agent has not created the file ready", 95 * time.Minute}, // with the wait for a witness
	} {
		t.Run(name, func(t *testing.T) {
			inFarm(t, p.RetryPolicy{}, func(f *farm) {
				rented, state := time.Now().Add(-time.Minute), c.state
				for i := 0; f.billed(); i++ {
					for i < c.reports && f.report(state) == "drain" && state != "ended" {
						state = "ended"
					}
					time.Sleep(10 * time.Second)
					if i == 10 {
						why, _ := f.Explain(f.key.Node)
						require.Contains(f.t, why.String(), "to report a join: "+c.reason)
						require.Contains(f.t, f.page(), c.reason)
					}
				}
				require.Equal(f.t, "the bootstrap did not finish in time: "+c.reason, f.failure.Load())
				require.InDelta(f.t, c.billed.Minutes(), time.Since(rented).Minutes(), 2)
			})
		})
	}
}

// Otherwise a slot whose agent crashes at once would mostly say that its next machine has not reported.
func TestThePageKeepsTheLastFailureWhileTheNextMachineBoots(t *testing.T) {
	inFarm(t, p.RetryPolicy{}, func(f *farm) {
		f.report("ended&status=127")
		time.Sleep(time.Minute)
		require.Contains(f.t, f.page(), `:"the last attempt ended: the node was lost: the agent has exited with status 127`)
	})
}

func TestF4_OnlyAGoodExitAfterTheLastJobIsNoFailure(t *testing.T) {
	for exit, fails := range map[string]bool{"0": false, "1": true, "": true} {
		inFarm(t, p.RetryPolicy{}, func(f *farm) {
			f.report("ready")
			f.Deliver(p.Observation{Kind: p.EndExpected, Node: f.key.Node, Attempt: f.key.Attempt})
			time.Sleep(time.Second)
			f.report("ended&status=" + exit)
			time.Sleep(time.Second)
			require.False(f.t, f.billed())
			require.Equal(f.t, fails, f.failure.Load() != nil, exit)
		})
	}
}
