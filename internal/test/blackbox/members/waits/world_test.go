// The tests of this package read from a condition what a keeper, a pool or a scaler waits for.
package waits_test

import (
	"context"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard)
	os.Exit(m.Run())
}

type groupID = provisioning.NodeGroupID

// A command plays one run of a process.
type command func(context.Context, *memberstest.Process) (status int)

// world has a manager with the cluster "c". A check passes, and any other command runs until it is stopped, unless a story says otherwise.
type world struct {
	*clusterworld.World

	mu       sync.Mutex
	commands map[string]command
	onCall   func(fakebackend.Call) fakebackend.Outcome
}

func play(t *testing.T, story func(*testing.T, *world)) {
	cryptotest.SetGlobalRandom(t, verify.Seed()) // the jitter of each delay depends on the run ID
	synctest.Test(t, func(t *testing.T) {
		w := &world{commands: map[string]command{"check": exits(0, 0)}}
		w.World = clusterworld.New(t, w.answer)
		w.Exec = w.exec
		w.Start()
		story(t, w)
	})
}

func (w *world) answer(c fakebackend.Call) fakebackend.Outcome {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.onCall == nil {
		return c.Outcome
	}
	return w.onCall(c)
}

// answerFor changes the answer to each further call of a kind for a slot.
func (w *world) answerFor(slot provisioning.LogicalNodeID, kind provisioning.OperationKind, answer fakebackend.Outcome) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.onCall = func(c fakebackend.Call) fakebackend.Outcome {
		if c.Kind == kind && c.Key.Node == slot {
			return answer
		}
		return c.Outcome
	}
}

func (w *world) sellOut(slot provisioning.LogicalNodeID) {
	w.answerFor(slot, provisioning.CreateLease, fakebackend.OutOfCapacity())
}

// let changes what a command does from its next start on. nil lets it run until it is stopped.
func (w *world) let(name string, c command) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.commands[name] = c
}

func (w *world) commandOf(name string) command {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.commands[name]
}

// exec also ends a command that runs, once a story has replaced it.
func (w *world) exec(ctx context.Context, p *memberstest.Process) int {
	for {
		if c := w.commandOf(p.Args[0]); c != nil {
			return c(ctx, p)
		}
		select {
		case <-ctx.Done():
			return 143
		case <-time.After(7 * time.Second):
		}
	}
}

func exits(status int, after time.Duration) command {
	return func(ctx context.Context, _ *memberstest.Process) int {
		select {
		case <-ctx.Done():
			return 143
		case <-time.After(after):
			return status
		}
	}
}

// failsOn is a check that fails in some slots.
func failsOn(slots ...provisioning.LogicalNodeID) command {
	return func(_ context.Context, p *memberstest.Process) int {
		if slices.Contains(slots, p.Key.Node) {
			return 1
		}
		return 0
	}
}

func servers(count int, kind members.Group) clusters.Group {
	return clusterworld.Group(count, "serve", kind)
}

func task(settings members.Task, needs ...groupID) clusters.Group {
	settings.MaxDuration = -1
	return clusterworld.Group(1, "job", members.Group{Task: &settings, Needs: needs})
}

// apply puts the groups in force, and lets some time pass.
func (w *world) apply(groups clusters.Groups, d time.Duration) {
	require.NoError(w.T, w.Put("c", groups))
	time.Sleep(d)
}

// begin lets the groups run for long enough to trust their specs.
func (w *world) begin(groups clusters.Groups) { w.apply(groups, 20*time.Minute) }

func (w *world) cluster() clusters.Cluster {
	c, err := w.Get("c")
	require.NoError(w.T, err)
	return c
}

func (w *world) conditionOf(id groupID) condition.Condition { return w.cluster().Conditions[id] }

func (w *world) concernsOf(id groupID) (texts string) {
	for _, c := range members.Concerns(w.cluster().Controller, id) {
		texts += c.Text + "\n"
	}
	return texts
}

func (w *world) keyOf(slot provisioning.LogicalNodeID) provisioning.ExternalKey {
	machines := w.Cloud.Machines()
	return machines[slices.IndexFunc(machines, func(m fakebackend.Machine) bool { return m.Key.Node == slot })].Key
}

func (w *world) drain(slot provisioning.LogicalNodeID) {
	require.NoError(w.T, w.cluster().Controller.Retire(w.Process, w.keyOf(slot), "a person has asked for it"))
}

// until lets time pass in seconds, for at most an hour.
func (w *world) until(what string, holds func() bool) {
	w.T.Helper()
	var messages []string
	for began := time.Now(); !holds(); time.Sleep(time.Second) {
		messages = slices.Compact(append(messages, w.cluster().Condition.Message))
		if time.Since(began) > time.Hour {
			require.Fail(w.T, "no "+what, strings.Join(messages[:min(len(messages), 20)], "\n"))
		}
	}
}
