package basics_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// jnRecord runs a trace and returns its journal.
func jnRecord(t *rapid.T, tr trace.Trace) (*trace.World, []byte) {
	var journal bytes.Buffer
	tr.Config.Journal = &journal
	w := trace.MustPlay(t, tr, nil, func(w *trace.World) error { return w.Driver.JournalErr() })
	return w, journal.Bytes()
}

func jnLines(journal []byte) []string {
	lines := strings.SplitAfter(string(journal), "\n")
	return lines[:len(lines)-1]
}

// jnBare returns a line without its checksum.
func jnBare(line string) string { return line[:strings.LastIndex(line, `,"crc":`)] + "}" }

// jnSeal adds the checksums to lines.
func jnSeal(bare []string) []byte {
	var journal []byte
	sum := uint32(0)
	for _, line := range bare {
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), []byte(line))
		journal = fmt.Appendf(journal, "%s,\"crc\":\"%08x\"}\n", line[:len(line)-1], sum)
	}
	return journal
}

// The journal of any trace is reproduced exactly and ends in the same state. The
// traces set clocks back, break off passes, refuse updates and send late
// results.
func TestProp_AJournalIsRepeated(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		w, journal := jnRecord(t, trace.Draw(t, trace.Options{}))
		report, err := provisioning.Replay(bytes.NewReader(journal))
		if err != nil || report.Difference != nil {
			t.Fatalf("%v\n%v", err, report.Difference)
		}
		if lines := bytes.Count(journal, []byte("\n")); report.Lines != lines {
			t.Fatalf("%d of %d lines", report.Lines, lines)
		}
		if a, b := w.State(), trace.JSON(report.Driver.Snapshot()); a != b {
			t.Fatalf("recorded %s\nrepeated %s", a, b)
		}
		if a, b := w.Driver.Stats().Passes, uint64(report.Passes); a < b || a > b+1 { // Stats may count one more
			t.Fatalf("%d passes were recorded and %d repeated", a, b)
		}
	})
}

// A changed byte is found in its line, and all lines before it are reproduced.
func TestProp_AMutatedLineIsFound(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		_, journal := jnRecord(t, trace.Draw(t, trace.Options{}))
		at := rapid.IntRange(0, len(journal)-1).Draw(t, "byte")
		mutant := bytes.Clone(journal)
		mutant[at] ^= byte(rapid.IntRange(1, 255).Draw(t, "change"))
		line := 1 + bytes.Count(journal[:at], []byte("\n"))

		report, err := provisioning.Replay(bytes.NewReader(mutant))
		if !jrNames(err, line) || report.Difference != nil || report.Lines >= line {
			t.Fatalf("byte %d in line %d: %v, %d lines, %v", at, line, err, report.Lines, report.Difference)
		}
	})
}

// A journal that is cut off anywhere is usable up to the cut.
func TestProp_ATruncatedJournalIsGoodUpToItsEnd(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		_, journal := jnRecord(t, trace.Draw(t, trace.Options{Chapters: 1}))
		lines := jnLines(journal)
		cut, outside, passes := rapid.IntRange(0, len(lines)).Draw(t, "lines"), false, 0
		text := strings.Join(lines[:cut], "")
		for _, line := range lines[:cut] {
			outside = strings.HasPrefix(line, `{"end":`) || strings.HasPrefix(line, `{"journal":`) ||
				outside && (strings.HasPrefix(line, `{"update":`) || strings.HasPrefix(line, `{"pause":`))
			if strings.HasPrefix(line, `{"end":`) {
				passes++
			}
		}
		report, err := provisioning.Replay(strings.NewReader(text))
		if report.Difference != nil || report.Passes != passes {
			t.Fatalf("%d of %d lines with %d passes: %d, %v", cut, len(lines), passes, report.Passes, report.Difference)
		}
		if outside {
			if err != nil || report.Lines != cut {
				t.Fatalf("%d of %d lines: %v after %d", cut, len(lines), err, report.Lines)
			}
		} else if !errors.Is(err, provisioning.ErrJournalTruncated) || !jrNames(err, cut+1) {
			t.Fatalf("%d of %d lines: %v", cut, len(lines), err)
		}
		if cut < len(lines) { // within the next line
			_, err = provisioning.Replay(strings.NewReader(text + lines[cut][:len(lines[cut])/2]))
			if !errors.Is(err, provisioning.ErrJournalTruncated) || !jrNames(err, cut+1) {
				t.Fatalf("in the midst of line %d: %v", cut+1, err)
			}
		}
	})
}

// jnLife returns the journal of a small cluster that converges.
func jnLife(t *testing.T) []byte {
	var journal bytes.Buffer
	w, err := trace.New(trace.Trace{Config: trace.Config{Journal: &journal, JoinAfter: 10 * time.Second}, First: []trace.Group{{ID: "w", Count: 2, Image: "a"}}})
	require.NoError(t, err)
	require.NoError(t, w.Through(time.Minute))
	require.True(t, w.Driver.Converged(1))
	require.NoError(t, w.Close())
	return journal.Bytes()
}

// If another version of the library decides differently, the replay names the
// line and shows both versions of it.
func TestReplayShowsTheFirstDifference(t *testing.T) {
	for _, c := range []struct{ kind, old, new string }{
		{`{"do":`, "R0 insert", "R0 add"},
		{`{"do":`, `"operation":"CreateLease"`, `"operation":"DestroyLease"`},
		{`{"do":`, `"attempt":1`, `"attempt":9`},
		{`{"do":`, `"sequence":1`, `"sequence":2`},
		{`{"record":`, `"spec":"`, `"spec":"0`},
		{`{"record":`, `"stage":"New"`, `"stage":"Failed"`},
		{`{"end":`, `"ready":0`, `"ready":1`},
	} {
		var bare []string
		line := 0
		for i, sealed := range jnLines(jnLife(t)) {
			text := jnBare(sealed)
			if line == 0 && strings.HasPrefix(text, c.kind) && strings.Contains(text, c.old) {
				line, text = i+1, strings.Replace(text, c.old, c.new, 1)
			}
			bare = append(bare, text)
		}
		require.NotZero(t, line, "%v", c)
		report, err := provisioning.Replay(bytes.NewReader(jnSeal(bare)))
		require.NoError(t, err)
		require.Equal(t, line-1, report.Lines)
		found, ok := strings.CutPrefix(fmt.Sprint(report.Difference), fmt.Sprintf("line %d differs\nexpected %s\nfound    ", line, bare[line-1]))
		require.True(t, ok, "%v: %s", c, report.Difference)
		require.NotEmpty(t, found)
		require.NotEqual(t, bare[line-1], found)
	}
}

// A changed result leads to a different state.
func TestReplayFindsAnotherAnswer(t *testing.T) {
	journal := jnLife(t)
	var bare []string
	for _, line := range jnLines(journal) {
		bare = append(bare, jnBare(line))
	}
	i := 0
	for !strings.HasPrefix(bare[i], `{"deliver":`) || !strings.Contains(bare[i], `"lease":"`) {
		i++
	}
	bare[i] = strings.Replace(bare[i], `"lease":"`, `"lease":"other-`, 1)
	report, err := provisioning.Replay(bytes.NewReader(jnSeal(bare)))
	require.NoError(t, err)
	require.Greater(t, report.Lines, i, "the answer itself is what it is")
	require.ErrorContains(t, report.Difference, "\nexpected {\"record\":")
}

func TestReplayRefuses(t *testing.T) {
	bare := func(lines ...string) io.Reader { return bytes.NewReader(jnSeal(lines)) }
	head := jnBare(jnLines(jnLife(t))[0])
	const pass = `{"pass":{"at":"2026-01-01T00:00:00Z"}}`
	for name, c := range map[string]struct {
		journal io.Reader
		err     error
		line    int
	}{
		"nothing":            {bare(), provisioning.ErrJournalTruncated, 1},
		"no journal":         {strings.NewReader("hello\n"), provisioning.ErrJournalCorrupt, 1},
		"no head":            {bare(pass), provisioning.ErrJournalCorrupt, 1},
		"another schema":     {bare(strings.Replace(head, `"schema":3`, `"schema":2`, 1)), provisioning.ErrJournalSchema, 1},
		"no lawful shape":    {bare(strings.Replace(head, `"count":2`, `"count":-2`, 1)), provisioning.ErrJournalCorrupt, 1},
		"no lawful config":   {bare(strings.Replace(head, `"maxInFlight":0`, `"maxInFlight":-1`, 1)), provisioning.ErrJournalCorrupt, 1},
		"an unknown line":    {bare(head, `{"what":1}`), provisioning.ErrJournalCorrupt, 2},
		"an answer to none":  {bare(head, `{"answer":{"node":"w-0","operation":{"attempt":1,"sequence":1},"kind":"CreateLease"}}`, pass), provisioning.ErrJournalCorrupt, 2},
		"no call to undo":    {bare(head, `{"undone":{"node":"w-0","operation":{"attempt":1,"sequence":1}}}`, pass), provisioning.ErrJournalCorrupt, 2},
		"an output alone":    {bare(head, `{"end":{}}`), provisioning.ErrJournalCorrupt, 2},
		"a clock set back":   {bare(head, `{"pause":{"at":"2026-01-01T00:00:01Z","paused":true}}`, pass), provisioning.ErrJournalCorrupt, 3},
		"an empty update":    {bare(head, `{"update":{}}`), provisioning.ErrJournalCorrupt, 2},
		"a shape that isn't": {bare(head, `{"update":{"shape":[]}}`), provisioning.ErrJournalCorrupt, 2},
		"a clock that isn't": {bare(head, `{"pass":{"at":"1800-01-01T00:00:00Z"}}`), provisioning.ErrJournalCorrupt, 2},
		"a reader's error":   {io.MultiReader(bare(head), jnBroken{}), errJnBroken, 2},
	} {
		report, err := provisioning.Replay(c.journal)
		require.ErrorIs(t, err, c.err, name)
		require.True(t, jrNames(err, c.line), "%s: %v", name, err)
		require.Empty(t, report.Difference, name)
	}
}

var errJnBroken = errors.New("broken")

// jnBroken fails every read and write.
type jnBroken struct{}

func (jnBroken) Read([]byte) (int, error)  { return 0, errJnBroken }
func (jnBroken) Write([]byte) (int, error) { return 0, errJnBroken }

// A journal keeps values that JSON cannot express: invalid UTF-8, numbers
// without a name, NaN.
func TestJournalKeepsWhatJSONCannot(t *testing.T) {
	var journal bytes.Buffer
	shape := trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"})
	shape.Groups[0].Boot.Env = map[string]string{"a": "\x00b64:", "b": "�"}
	d, err := provisioning.NewClusterDriver(shape, provisioning.Config{Journal: &journal})
	require.NoError(t, err)
	x := &jnExecutor{}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	drive := func() {
		_, err := d.DriveUntilBlocked(now, x)
		require.NoError(t, err)
	}
	drive()
	create := x.effects[0]
	d.Deliver(provisioning.Observation{Kind: 200, Node: "w-0", Attempt: 1, Stage: 77})
	d.Deliver(provisioning.Observation{Kind: provisioning.OperationCompleted, Node: "w-0", Attempt: 1, Completion: provisioning.Completion{
		Operation: create.Operation, Kind: create.Kind, Class: 99, Message: "\xc3\x28 <&>"}})
	shape.Generation, shape.Groups[0].Shape.Image = 2, "a\xff"
	require.ErrorIs(t, d.UpdateDesired(context.Background(), shape), provisioning.ErrInvalidShape)
	nan := math.NaN()
	shape.Groups[0].Shape.MinUpMbps = &nan
	require.ErrorIs(t, d.UpdateDesired(context.Background(), shape), provisioning.ErrInvalidShape)
	drive()
	x.refuse = provisioning.RetryAfter(errors.New("not \xff now"), 7*time.Second)
	now = now.Add(time.Minute)
	drive()
	x.refuse = nil
	now = now.Add(time.Minute)
	drive()
	d.Deliver(provisioning.Observation{Kind: provisioning.OperationCompleted, Node: "w-0", Attempt: 1, Completion: provisioning.Completion{
		Operation: x.last().Operation, Kind: provisioning.CreateLease, Lease: "i-\xff"}})
	drive()
	now = now.Add(provisioning.DefaultOperationTimeout)
	x.expire = provisioning.Completion{Class: 99, Message: "\xff"}
	drive()

	require.NoError(t, d.JournalErr())
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	want, ok := d.Node("w-0")
	require.True(t, ok)
	got, ok := report.Driver.Node("w-0")
	require.True(t, ok)
	require.Equal(t, want, got)
	require.EqualValues(t, "i-\xff", got.Record.Lease)
}

// jnExecutor records the effects and returns what its fields say.
type jnExecutor struct {
	effects []provisioning.Effect
	refuse  error
	expire  provisioning.Completion
	during  func()
}

func (x *jnExecutor) last() provisioning.Effect { return x.effects[len(x.effects)-1] }

func (x *jnExecutor) Submit(e provisioning.Effect) (bool, error) {
	if x.during != nil {
		x.during()
	}
	x.effects = append(x.effects, e)
	return false, x.refuse
}

func (x *jnExecutor) Expire(id provisioning.OperationID) provisioning.Completion {
	if x.during != nil {
		x.during()
	}
	c := x.expire
	c.Operation = id
	return c
}

func (x *jnExecutor) Retire(provisioning.NodeAttemptID)   {}
func (x *jnExecutor) Running() []provisioning.RunningCall { return nil }

// The calls that were not made because the executor ended the goroutine are in
// the journal, and the replay does not make up their results.
func TestJournalOfABrokenPass(t *testing.T) {
	var journal bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 3, Image: "a"}), provisioning.Config{Journal: &journal})
	require.NoError(t, err)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	x := &jnExecutor{}
	_, err = d.DriveNext(now, x)
	require.NoError(t, err)
	breakAt := func(call int, now time.Time) {
		x.during = func() {
			if call--; call == 0 {
				runtime.Goexit()
			}
		}
		var ended sync.WaitGroup
		ended.Go(func() { _, _ = d.DriveNext(now, x) }) // never returns
		ended.Wait()
		x.during = nil
	}
	breakAt(2, now) // the second Submit
	now = now.Add(time.Hour)
	breakAt(1, now) // the first Expire
	_, err = d.DriveUntilBlocked(now, x)
	require.NoError(t, err)
	require.Equal(t, 2, strings.Count(journal.String(), `{"undone":{"node":"w-2","operation":{"attempt":3,"sequence":`))
	for _, expired := range []string{`{"undone":{"node":"w-0","operation":{"attempt":1,"sequence":1},"expire":true}`,
		`{"undone":{"node":"w-1","operation":{"attempt":2,"sequence":1},"expire":true}`} {
		require.Equal(t, 1, strings.Count(journal.String(), expired), expired)
	}
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, trace.JSON(d.Snapshot()), trace.JSON(report.Driver.Snapshot()))
}

// Refused updates are written even if no pass runs, so they do not pile up.
func TestJournalOfAnIdleDriver(t *testing.T) {
	var journal bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(2), provisioning.Config{Journal: &journal})
	require.NoError(t, err)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	_, err = d.DriveUntilBlocked(now, &jnExecutor{})
	require.NoError(t, err)
	before := journal.Len()
	require.False(t, d.TriggerIfDue(now.Add(2*time.Second)))
	require.ErrorIs(t, d.UpdateDesired(context.Background(), trace.Shape(1)), provisioning.ErrGenerationRegressed)
	require.Equal(t, before, journal.Len(), "not under a lock")
	ran, err := d.DriveNext(now.Add(3*time.Second), &jnExecutor{})
	require.NoError(t, err)
	require.False(t, ran)
	added := journal.String()[before:]
	require.Equal(t, 1, strings.Count(added, "\n"))
	require.Contains(t, added, `{"update":{"at":"2026-01-01T00:00:02Z",`)
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
}

// A replay has no ValidateGroup. It uses the recorded faults.
func TestJournalKeepsTheFaultsOfTheValidator(t *testing.T) {
	var journal bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{Journal: &journal,
		ValidateGroup: func(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
			return []provisioning.ShapeFault{{Field: "provider", Problem: "unknown"}}
		}})
	require.NoError(t, err)
	require.ErrorIs(t, d.UpdateDesired(context.Background(), trace.Shape(2, trace.Group{ID: "w", Count: 1, Image: "a"})), provisioning.ErrInvalidShape)
	_, err = d.DriveUntilBlocked(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), &jnExecutor{})
	require.NoError(t, err)
	require.Contains(t, journal.String(), "unknown")
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.EqualValues(t, 1, report.Driver.Generation())
}

// jnFull fails after a number of writes.
type jnFull struct {
	room   int
	then   func() (int, error)
	writes int
}

func (w *jnFull) Write(p []byte) (int, error) {
	if w.writes++; w.writes <= w.room {
		return len(p), nil
	}
	return w.then()
}

// A journal that cannot be written does not stop passes. Nothing more is written
// to it, and JournalErr returns the error.
func TestJournalErr(t *testing.T) {
	for name, c := range map[string]struct {
		then func() (int, error)
		is   error
		text string
	}{
		"error": {func() (int, error) { return 0, errJnBroken }, errJnBroken, "provisioning: writing the journal: broken"},
		"short": {func() (int, error) { return 1, nil }, io.ErrShortWrite, "provisioning: writing the journal: short write"},
		"panic": {func() (int, error) { panic("no disk") }, nil, "provisioning: the journal's writer panicked: no disk"},
	} {
		for room := range 3 { // the first line and two passes
			w := &jnFull{room: room, then: c.then}
			d, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"}), provisioning.Config{Journal: w})
			require.NoError(t, err, name)
			x := &jnExecutor{}
			_, err = d.DriveUntilBlocked(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), x)
			require.NoError(t, err, name)
			require.Len(t, x.effects, 1, name)
			require.EqualError(t, d.JournalErr(), c.text)
			if c.is != nil {
				require.ErrorIs(t, d.JournalErr(), c.is)
			}
			require.Equal(t, room+1, w.writes, name)
		}
	}
	d, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{})
	require.NoError(t, err)
	require.NoError(t, d.JournalErr(), "none is kept")
}

// A controller is torn down and closed while other goroutines update the shape,
// call TriggerIfDue and take snapshots. The journal has all inputs in the order
// in which the passes took them.
func TestJournalOfABusyHost(t *testing.T) {
	var journal bytes.Buffer
	backend := fakebackend.New(fakebackend.Config{})
	work := backend.NewWork()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: trace.Shape(1, trace.Group{ID: "w", Count: 3, Image: "a"}), Backend: backend, Journal: &journal,
		Clock: work.Clock(nil), Go: work.Go, MaxInFlight: 2,
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var others, running sync.WaitGroup
	running.Go(func() { _ = controller.Run(ctx) })
	for g := range 4 {
		others.Go(func() {
			for i := range 100 {
				switch g {
				case 0:
					count := i % 5
					if err := controller.UpdateDesired(context.Background(), trace.Shape(uint64(i+2), trace.Group{ID: "w", Count: count, Image: "a"})); err != nil {
						t.Error(err)
					}
				case 1:
					if err := controller.UpdateDesired(context.Background(), trace.Shape(1, trace.Group{ID: "v", Count: i, Image: "b"})); err == nil {
						t.Error("it goes back to the first generation, with other content")
					}
				case 2:
					controller.Driver().TriggerIfDue(backend.Now())
					controller.Deliver(provisioning.Observation{Kind: provisioning.NodeLost, Node: "w-0", Attempt: provisioning.NodeAttemptID(i), Reason: "test"})
				case 3:
					controller.Driver().Snapshot()
					controller.Driver().JournalErr()
				}
			}
		})
	}
	others.Wait()
	stop()
	running.Wait()
	require.NoError(t, controller.Teardown(t.Context()))
	require.ErrorIs(t, controller.UpdateDesired(context.Background(), trace.Shape(math.MaxUint64)), provisioning.ErrTeardown)
	billed, err := controller.Close(t.Context())
	require.NoError(t, err)
	require.Empty(t, billed)
	require.NoError(t, controller.Driver().JournalErr())

	report, err := provisioning.Replay(bytes.NewReader(journal.Bytes()))
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, bytes.Count(journal.Bytes(), []byte("\n")), report.Lines)
	require.Equal(t, trace.JSON(controller.Driver().Snapshot()), trace.JSON(report.Driver.Snapshot()))
	require.Contains(t, journal.String(), `"teardown":true`)
}

// A replay can stop at any time, and its driver can be inspected.
func TestReplayUntil(t *testing.T) {
	journal := jnLife(t)
	whole, err := provisioning.Replay(bytes.NewReader(journal))
	require.NoError(t, err)
	require.True(t, whole.Driver.Converged(1))

	var last time.Time
	part, err := provisioning.Replay(bytes.NewReader(journal), provisioning.ReplayOptions{
		Until: whole.First, OnEvent: func(e provisioning.Event) { last = e.At },
	})
	require.NoError(t, err)
	require.Empty(t, part.Difference)
	require.Equal(t, whole.First, part.Last)
	require.Equal(t, whole.First, last)
	require.Less(t, part.Passes, whole.Passes)
	e, ok := part.Driver.Explain("w-0", whole.First)
	require.True(t, ok)
	require.Equal(t, "await-bootstrap", e.Decision.Rule.Name)
	e, ok = whole.Driver.Explain("w-0", whole.Last)
	require.True(t, ok)
	require.Equal(t, "steady", e.Decision.Rule.Name)
}

// A replay until a time excludes later updates, even if no pass lies between.
func TestReplayUntilAnUpdate(t *testing.T) {
	var journal bytes.Buffer
	backend := fakebackend.New(fakebackend.Config{JoinAfter: 90 * time.Second})
	work := backend.NewWork()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: trace.Shape(1, trace.Group{ID: "w", Count: 3, Image: "a"}), Backend: backend, Journal: &journal,
		Clock: work.Clock(nil), Go: work.Go, Tick: 24 * time.Hour,
	})
	require.NoError(t, err)
	start := backend.Now()
	ctx, stop := context.WithCancel(t.Context())
	live := make(map[time.Duration]string)
	moments := []time.Duration{30 * time.Minute, time.Hour - 1, time.Hour + time.Minute, 90 * time.Minute, 150 * time.Minute}
	for _, after := range moments {
		backend.At(start.Add(after), func() { live[after] = controller.Driver().ExplainCluster(backend.Now()).String() })
	}
	backend.At(start.Add(time.Hour), func() {
		require.NoError(t, controller.UpdateDesired(context.Background(), trace.Shape(2, trace.Group{ID: "w", Count: 3, Image: "b"})))
	})
	backend.At(start.Add(2*time.Hour), func() {
		controller.Pause(context.Background())
		require.NoError(t, controller.UpdateDesired(context.Background(), trace.Shape(3, trace.Group{ID: "w", Count: 4, Image: "b"})))
	})
	backend.At(start.Add(3*time.Hour), stop)
	require.NoError(t, controller.Run(ctx))
	require.Contains(t, live[30*time.Minute], "generation 1: 3 of 3 ready")
	require.Contains(t, live[150*time.Minute], "generation 3: 3 of 4 ready; growth is paused")

	for _, after := range moments {
		now := start.Add(after)
		report, err := provisioning.Replay(bytes.NewReader(journal.Bytes()), provisioning.ReplayOptions{Until: now})
		require.NoError(t, err)
		require.Equal(t, live[after], report.Driver.ExplainCluster(now).String(), after)
	}
}

// An own loop gives updates a time by calling TriggerIfDue before them. Without
// that call an update has the time of the last call or pass. A replay gives both
// the same times.
func TestJournalOfUndatedUpdates(t *testing.T) {
	var journal bytes.Buffer
	var live, again []string
	tell := func(to *[]string) func(provisioning.Event) {
		return func(e provisioning.Event) {
			if e.Kind != provisioning.EventPass {
				*to = append(*to, e.At.Format(time.TimeOnly)+" "+e.String())
			}
		}
	}
	d, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{Journal: &journal, OnEvent: tell(&live)})
	require.NoError(t, err)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	pass := func() {
		_, err := d.DriveUntilBlocked(now, &jnExecutor{})
		require.NoError(t, err)
	}
	pass()
	now = now.Add(time.Hour)
	require.NoError(t, d.UpdateDesired(context.Background(), trace.Shape(2)))
	pass()
	now = now.Add(time.Hour)
	d.TriggerIfDue(now)
	require.NoError(t, d.UpdateDesired(context.Background(), trace.Shape(3)))
	now = now.Add(time.Hour)
	d.Pause(context.Background()) // without TriggerIfDue
	pass()
	require.Equal(t, []string{"00:00:00 UpdateAccepted generation 2", "02:00:00 UpdateAccepted generation 3", "02:00:00 Paused"}, live)
	now = now.Add(time.Hour)
	d.Resume(context.Background())
	pass()
	require.Equal(t, "03:00:00 Resumed", live[3])

	report, err := provisioning.Replay(&journal, provisioning.ReplayOptions{OnEvent: tell(&again)})
	require.NoError(t, err)
	require.NoError(t, report.Difference)
	require.Equal(t, live, again)
}

// BenchmarkReplay replays a run of many nodes.
func BenchmarkReplay(b *testing.B) {
	var journal bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 10_000, Image: "a"}), provisioning.Config{Journal: &journal})
	require.NoError(b, err)
	work := fakebackend.New(fakebackend.Config{}).NewWork()
	x, err := provisioning.NewExecutor(trace.Steady{}, provisioning.ExecutorConfig{Deliver: d.Deliver, Go: work.Go})
	require.NoError(b, err)
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	for !d.Converged(1) {
		_, err := d.DriveUntilBlocked(now, x)
		require.NoError(b, err)
		work.RunAll()
	}
	inputs := 0
	for b.Loop() {
		report, err := provisioning.Replay(bytes.NewReader(journal.Bytes()))
		if err != nil || report.Difference != nil {
			b.Fatal(err, report.Difference)
		}
		inputs += report.Inputs
	}
	b.ReportMetric(float64(inputs)/b.Elapsed().Seconds(), "inputs/s")
}

// jbDisk blocks every write while it is locked.
type jbDisk struct {
	sync.Mutex
	text   bytes.Buffer
	writes int
	during func()
}

func (d *jbDisk) Write(p []byte) (int, error) {
	d.Lock()
	defer d.Unlock()
	d.writes++
	if d.during != nil {
		d.during()
	}
	return d.text.Write(p)
}

// A disk that hangs does not stop passes, and the journal marks the gap.
func TestJournalBufferOnADiskThatHangs(t *testing.T) {
	disk := &jbDisk{}
	buffer := &provisioning.JournalBuffer{Out: disk, Size: 1 << 15}
	d, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 2, Image: "a"}), provisioning.Config{Journal: buffer})
	require.NoError(t, err)
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	x, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	drive := func(generation uint64, count int) {
		require.NoError(t, d.UpdateDesired(context.Background(), trace.Shape(generation, trace.Group{ID: "w", Count: count, Image: "a"})))
		_, err := d.DriveUntilBlocked(fake.Now(), x)
		require.NoError(t, err)
		require.True(t, d.Converged(generation))
		require.NoError(t, d.JournalErr())
	}
	written := func() string {
		disk.Lock()
		defer disk.Unlock()
		return disk.text.String()
	}
	drive(2, 1)
	require.Zero(t, buffer.Dropped())

	disk.Lock()
	drive(3, 100) // more than fits into the buffer
	drive(4, 3)
	dropped := buffer.Dropped()
	require.NotZero(t, dropped)
	disk.Unlock()
	require.Eventually(t, func() bool { return strings.Contains(written(), `{"dropped":`) }, 10*time.Second, time.Millisecond)
	drive(5, 4)
	require.NoError(t, buffer.Close(t.Context()))
	require.Equal(t, dropped, buffer.Dropped())

	journal := written()
	require.Equal(t, 1, strings.Count(journal, `{"dropped":`))
	gap := 1 + strings.Count(journal[:strings.Index(journal, `{"dropped":`)], "\n")
	report, err := provisioning.Replay(strings.NewReader(journal))
	jrRequire(t, err, gap, provisioning.ErrJournalDropped)
	require.NoError(t, report.Difference)
	billed, err := provisioning.BilledInJournal(strings.NewReader(journal))
	jrRequire(t, err, gap, provisioning.ErrJournalDropped)
	require.NotErrorIs(t, err, provisioning.ErrJournalCorrupt, "the lines behind the gap are good")
	live := d.Billed()
	require.Len(t, live, 4)
	require.Contains(t, billed, live[0])
	require.Contains(t, billed, live[3], "it was rented behind the gap")

	_, err = buffer.Write([]byte("late\n"))
	require.Error(t, err)
}

// A gap at the end of the journal is marked, too, before and in Close.
func TestJournalBufferMarksTheEnd(t *testing.T) {
	whole := jnLife(t)
	for _, closed := range []bool{false, true} {
		disk := &jbDisk{}
		buffer := &provisioning.JournalBuffer{Out: disk, Size: len(whole) + 1}
		disk.Lock()
		for _, text := range [][]byte{whole, whole, whole} {
			n, err := buffer.Write(text)
			require.NoError(t, err)
			require.Equal(t, len(text), n)
		}
		require.EqualValues(t, 2, buffer.Dropped())
		disk.Unlock()
		if closed {
			require.NoError(t, buffer.Close(t.Context()))
		}
		require.Eventually(t, func() bool {
			disk.Lock()
			defer disk.Unlock()
			return strings.HasPrefix(disk.text.String(), string(whole)+`{"dropped":{"writes":2},"crc":"`)
		}, 10*time.Second, time.Millisecond)
		require.NoError(t, buffer.Close(t.Context()))
	}
}

// The goroutine ends if the writer fails and after Close. Close returns the
// reason.
func TestJournalBufferEnds(t *testing.T) {
	for name, c := range map[string]struct {
		during func()
		want   string
	}{
		"panic":     {func() { panic("no disk") }, "the writer panicked: no disk"},
		"goroutine": {func() { runtime.Goexit() }, "the writer did not return"},
	} {
		buffer := &provisioning.JournalBuffer{Out: &jbDisk{during: c.during}}
		_, err := buffer.Write([]byte("line\n"))
		require.NoError(t, err, name)
		require.EqualError(t, buffer.Close(t.Context()), c.want)
		_, err = buffer.Write([]byte("line\n"))
		require.EqualError(t, err, c.want)
	}
	buffer := &provisioning.JournalBuffer{Out: jnBroken{}}
	_, err := buffer.Write([]byte("line\n"))
	require.NoError(t, err)
	require.ErrorIs(t, buffer.Close(t.Context()), errJnBroken)

	disk := &jbDisk{}
	disk.Lock()
	buffer = &provisioning.JournalBuffer{Out: disk}
	for range 3 {
		_, err = buffer.Write([]byte("line\n"))
		require.NoError(t, err)
	}
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("no time"))
	require.ErrorIs(t, buffer.Close(ctx), context.Canceled)
	disk.Unlock()
	require.ErrorIs(t, buffer.Close(t.Context()), context.Canceled, "it has ended now")
	require.LessOrEqual(t, disk.writes, 1, "nothing more is written")

	buffer = &provisioning.JournalBuffer{Out: disk}
	require.NoError(t, buffer.Close(t.Context()), "no goroutine has begun")
	_, err = buffer.Write([]byte("line\n"))
	require.ErrorIs(t, err, io.ErrClosedPipe)
}
