package basics_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// pnBackend is a fake whose first create panics because of a nil map.
type pnBackend struct {
	*fakebackend.Backend
	creates map[provisioning.ExternalKey]int
	calls   int
}

func (b *pnBackend) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if b.calls++; b.calls == 1 {
		b.countCreate(req.Key, 200)
	}
	return b.Backend.CreateLease(ctx, req)
}

// countCreate panics depth calls further down.
func (b *pnBackend) countCreate(key provisioning.ExternalKey, depth int) {
	if depth > 0 {
		b.countCreate(key, depth-1)
		return
	}
	b.creates[key]++
}

type pnWriter func() error

func (w pnWriter) Write(p []byte) (int, error) { return len(p), w() }

// A panic is reported as an error with its own event and its stack, and the
// cluster goes on.
func TestPanicsAreToldWithTheirStack(t *testing.T) {
	once := func(do func()) func() {
		armed := true
		return func() {
			if armed {
				armed = false
				do()
			}
		}
	}
	for name, c := range map[string]struct {
		change func(*provisioning.Config, *provisioning.EffectBackend)
		want   string // expected in the log
		stack  string
	}{
		"the backend": {func(_ *provisioning.Config, b *provisioning.EffectBackend) {
			*b = &pnBackend{Backend: (*b).(*fakebackend.Backend)}
		}, `level=ERROR msg=Panic node=worker-0 attempt=1 operation=CreateLease operation_id=1/1 reason="the backend panicked: assignment to entry in nil map"`,
			".countCreate("},
		"the rate limiter": {func(_ *provisioning.Config, b *provisioning.EffectBackend) {
			wait := once(func() { panic("boom") })
			*b = provisioning.RateLimited(*b, opLimiter(func(context.Context) error { wait(); return nil }))
		}, `level=ERROR msg=Panic node=worker-0 attempt=1 operation=CreateLease operation_id=1/1 ` +
			`reason="provisioning: given up in the queue of the rate limiter: it panicked: boom"`, ".TestPanicsAreToldWithTheirStack."},
		"the journal's writer": {func(c *provisioning.Config, _ *provisioning.EffectBackend) {
			writes := 0
			c.Journal = pnWriter(func() error {
				if writes++; writes == 3 {
					panic("boom")
				}
				return nil
			})
		}, `level=ERROR msg=JournalFailed error="provisioning: the journal's writer panicked: boom"`, ".TestPanicsAreToldWithTheirStack."},
		"the journal's disk": {func(c *provisioning.Config, _ *provisioning.EffectBackend) {
			writes := 0
			c.Journal = pnWriter(func() error {
				if writes++; writes == 3 {
					return errors.New("no space left")
				}
				return nil
			})
		}, `level=ERROR msg=JournalFailed error="provisioning: writing the journal: no space left"`, ""},
		"another hook": {func(c *provisioning.Config, _ *provisioning.EffectBackend) {
			fail, log := once(func() { panic("boom") }), c.OnEvent
			c.OnEvent = func(e provisioning.Event) {
				fail()
				log(e)
			}
		}, `level=ERROR msg=Panic reason="OnEvent panicked: boom"`, ".TestPanicsAreToldWithTheirStack."},
	} {
		t.Run(name, func(t *testing.T) {
			var out bytes.Buffer
			var stacks []string
			log := provisioning.LogEvents(slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelError})))
			config := provisioning.Config{OnEvent: func(e provisioning.Event) {
				log(e)
				if e.Stack != "" {
					stacks = append(stacks, e.Stack)
				}
			}}
			backend := provisioning.EffectBackend(fakebackend.New(fakebackend.Config{Start: noon, Inline: true}))
			c.change(&config, &backend)
			driver, err := provisioning.NewClusterDriver(workers(1, 1, "v1"), config)
			require.NoError(t, err)
			executor, err := provisioning.NewExecutor(backend, provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
			require.NoError(t, err)
			for now := noon; !driver.Converged(1); now = now.Add(time.Minute) {
				require.Less(t, now.Sub(noon), time.Hour)
				_, err = driver.DriveUntilBlocked(now, executor)
				require.NoError(t, err)
				state, err := json.Marshal(driver.Snapshot())
				require.NoError(t, err)
				require.NotContains(t, string(state), "_test.go", "a stack is nothing for the state")
			}
			require.Equal(t, 1, strings.Count(out.String(), "level="), out.String())
			require.Contains(t, out.String(), c.want)
			if c.stack == "" {
				require.Empty(t, stacks)
				return
			}
			require.Len(t, stacks, 1)
			require.LessOrEqual(t, len(stacks[0]), 4<<10)
			first, _, _ := strings.Cut(stacks[0], "\n")
			require.Contains(t, first, c.stack, "the innermost call comes first")
			require.Contains(t, out.String(), " stack=")
		})
	}
}

// The journal contains the stack, so a replay reports the same.
func TestPanicIsReplayed(t *testing.T) {
	var journal bytes.Buffer
	driver, err := provisioning.NewClusterDriver(workers(1, 1, "v1"), provisioning.Config{Journal: &journal})
	require.NoError(t, err)
	executor, err := provisioning.NewExecutor(&pnBackend{Backend: fakebackend.New(fakebackend.Config{Start: noon, Inline: true})},
		provisioning.ExecutorConfig{Deliver: driver.Deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	_, err = driver.DriveUntilBlocked(noon, executor)
	require.NoError(t, err)
	var stacks []string
	report, err := provisioning.Replay(&journal, provisioning.ReplayOptions{OnEvent: func(e provisioning.Event) {
		if e.Kind == provisioning.EventPanic {
			stacks = append(stacks, e.Stack)
		}
	}})
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Len(t, stacks, 1)
	require.Contains(t, stacks[0], ".countCreate(")
}
