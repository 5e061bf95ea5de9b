package basics_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// jrNames reports whether the first error is about that line.
func jrNames(err error, line int) bool {
	if err == nil {
		return false
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	return strings.HasSuffix(first, fmt.Sprintf(": line %d", line))
}

// jrRequire checks the line and the kinds of an error.
func jrRequire(t *testing.T, err error, line int, kinds ...error) {
	t.Helper()
	require.True(t, jrNames(err, line), "line %d: %v", line, err)
	for _, kind := range kinds {
		require.ErrorIs(t, err, kind)
	}
}

// This journal was written by an earlier version. When it was replayed with new
// rules, the result named the attempts 1 to 3, but the machines belonged to the
// attempts 5 to 7.
func TestJournalOfAnEarlierVersion(t *testing.T) {
	journal, err := os.ReadFile("../../../../../testdata/journal-of-an-earlier-version.jsonl")
	require.NoError(t, err)
	report, err := provisioning.Replay(bytes.NewReader(journal))
	jrRequire(t, err, 1, provisioning.ErrJournalSchema)
	require.Nil(t, report.Driver)
	require.ErrorContains(t, err, "it is 1, and this version reads 3")

	billed, err := provisioning.BilledInJournal(bytes.NewReader(journal))
	require.NoError(t, err)
	var attempts []provisioning.NodeAttemptID
	for _, slot := range billed {
		attempts = append(attempts, slot.Key.Attempt)
	}
	require.ElementsMatch(t, []provisioning.NodeAttemptID{5, 6, 7}, attempts)
	earlier := billed

	// The service was upgraded and appends to the same file
	both := append(bytes.Clone(journal), jnLife(t)...)
	billed, err = provisioning.BilledInJournal(bytes.NewReader(both))
	require.NoError(t, err)
	report, err = provisioning.Replay(bytes.NewReader(both))
	jrRequire(t, err, 1, provisioning.ErrJournalSchema)
	report, err = provisioning.Replay(report.Next)
	require.NoError(t, err)
	require.Len(t, report.Driver.Billed(), 2)
	require.ElementsMatch(t, billed, append(earlier, report.Driver.Billed()...))
}

// A later schema may have changed everything except its number.
func TestJournalOfALaterVersion(t *testing.T) {
	journal := jnSeal([]string{`{"journal":{"schema":4,"config":"none","shape":7}}`, `{"record":[]}`, `{"end":{}}`})
	_, err := provisioning.Replay(bytes.NewReader(journal))
	jrRequire(t, err, 1, provisioning.ErrJournalSchema)
	_, err = provisioning.BilledInJournal(bytes.NewReader(journal))
	jrRequire(t, err, 1, provisioning.ErrJournalSchema)
	require.NotErrorIs(t, err, provisioning.ErrJournalCorrupt)
}

// BilledInJournal returns for any trace the billed slots of the driver.
func TestProp_AJournalNamesWhatIsBilled(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		w, journal := jnRecord(t, trace.Draw(t, trace.Options{Chapters: 1}))
		billed, err := provisioning.BilledInJournal(bytes.NewReader(journal))
		require.NoError(t, err)
		require.Equal(t, w.Driver.Billed(), billed)
	})
}

// BilledInJournal does not depend on the decisions of this version.
func TestBilledInJournalDecidesNothing(t *testing.T) {
	journal := jnLife(t)
	want, err := provisioning.BilledInJournal(bytes.NewReader(journal))
	require.NoError(t, err)
	require.Len(t, want, 2)
	var bare []string
	changed := 0
	for _, line := range jnLines(journal) {
		line = jnBare(line)
		if strings.HasPrefix(line, `{"do":`) {
			line = strings.Replace(line, `"rule":"R`, `"rule":"S`, 1)
			changed++
		}
		bare = append(bare, line)
	}
	require.NotZero(t, changed)
	report, err := provisioning.Replay(bytes.NewReader(jnSeal(bare)))
	require.NoError(t, err)
	require.Error(t, report.Difference)
	require.NotEqual(t, want, report.Driver.Billed())
	billed, err := provisioning.BilledInJournal(bytes.NewReader(jnSeal(bare)))
	require.NoError(t, err)
	require.Equal(t, want, billed)
}

// A bad or missing line does not hide the records in other lines.
func TestBilledInABadJournal(t *testing.T) {
	lines := jnLines(jnLife(t))
	want, err := provisioning.BilledInJournal(strings.NewReader(strings.Join(lines, "")))
	require.NoError(t, err)
	lastRecord := 0
	for i, line := range lines {
		if strings.HasPrefix(line, `{"record":`) {
			lastRecord = i
		}
	}
	for i := range lastRecord - 1 { // no later record corrects the loss of the last one
		text := strings.Join(lines[:i], "") + strings.Replace(lines[i], `":`, `";`, 1) + strings.Join(lines[i+1:], "")
		billed, err := provisioning.BilledInJournal(strings.NewReader(text))
		jrRequire(t, err, i+1, provisioning.ErrJournalCorrupt)
		require.Equal(t, want, billed, "line %d", i+1)

		missing := strings.Join(lines[:i], "") + strings.Join(lines[i+1:], "")
		billed, err = provisioning.BilledInJournal(strings.NewReader(missing))
		jrRequire(t, err, i+1, provisioning.ErrJournalCorrupt)
		require.Equal(t, want, billed, "without line %d", i+1)
	}
	for _, c := range []struct {
		text string
		line int
		kind error
	}{
		{"", 1, provisioning.ErrJournalTruncated},
		{"hello\n", 1, provisioning.ErrJournalCorrupt},
		{lines[0] + lines[1][:20], 2, provisioning.ErrJournalTruncated},
		{string(jnSeal([]string{jnBare(lines[0]), `{"record":null}`})), 2, provisioning.ErrJournalCorrupt},
		{string(jnSeal([]string{jnBare(lines[0]), `{"record":7}`})), 2, provisioning.ErrJournalCorrupt},
	} {
		billed, err := provisioning.BilledInJournal(strings.NewReader(c.text))
		jrRequire(t, err, c.line, c.kind)
		require.Empty(t, billed)
	}
	billed, err := provisioning.BilledInJournal(io.MultiReader(strings.NewReader(strings.Join(lines, "")), jnBroken{}))
	jrRequire(t, err, len(lines)+1, errJnBroken)
	require.Equal(t, want, billed)
}

// jrLife returns the journal of a driver of w-0 and w-1 and what is billed at
// the end. The driver starts with attempt first. If drain is true, the cluster
// is torn down.
func jrLife(t *testing.T, first provisioning.NodeAttemptID, drain bool) (journal string, billed []provisioning.BilledSlot) {
	var text bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1, trace.Group{ID: "w", Count: 2, Image: "a"}),
		provisioning.Config{Journal: &text, FirstAttempt: first})
	require.NoError(t, err)
	fake := fakebackend.New(fakebackend.Config{Inline: true})
	x, err := provisioning.NewExecutor(fake, provisioning.ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	_, err = d.DriveUntilBlocked(fake.Now(), x)
	require.NoError(t, err)
	require.True(t, d.Converged(1))
	if drain {
		require.NoError(t, d.Teardown(context.Background()))
		_, err = d.DriveUntilBlocked(fake.Now(), x)
		require.NoError(t, err)
	}
	require.Len(t, d.Billed(), fake.LiveTotal())
	return text.String(), d.Billed()
}

// A service may append to its journal after a restart, whatever ended the
// previous process.
func TestJournalsOfTwoDrivers(t *testing.T) {
	whole, billed := jrLife(t, 1, false)
	lines := jnLines([]byte(whole))
	last := 0 // the last line that is written before the creates
	for !strings.HasPrefix(lines[last], `{"end":`) || !strings.Contains(lines[last-1], `"unresolved":true`) {
		last++
	}
	inWrite := strings.Join(lines[:last], "")
	unresolved := []provisioning.BilledSlot{{Key: billed[0].Key, Unresolved: true}, {Key: billed[1].Key, Unresolved: true}}
	second, heldBySecond := jrLife(t, 100, false)
	for name, c := range map[string]struct {
		first  string
		line   int // the first line of the second driver
		billed []provisioning.BilledSlot
		cut    bool
	}{
		"stopped":                       {whole, len(lines) + 1, billed, false},
		"killed in a call":              {inWrite + lines[last], last + 2, unresolved, false},
		"killed in a write":             {inWrite, last + 1, unresolved, true},
		"killed in a line":              {inWrite + lines[last][:30], last + 1, unresolved, true},
		"killed before the end of it":   {inWrite + strings.TrimSuffix(lines[last], "\n"), last + 1, unresolved, true},
		"killed in a line that was end": {inWrite + lines[last][:30] + "\n", last + 2, unresolved, true},
		"zeros where the power went":    {inWrite + strings.Repeat("\x00", 4096), last + 1, unresolved, true},
	} {
		t.Run(name, func(t *testing.T) {
			report, err := provisioning.Replay(strings.NewReader(c.first + second))
			jrRequire(t, err, c.line, provisioning.ErrJournalNextDriver)
			require.NoError(t, report.Difference)
			require.Equal(t, c.billed, report.Driver.Billed())

			report, err = provisioning.Replay(report.Next)
			require.NoError(t, err)
			require.NoError(t, report.Difference)
			require.Equal(t, strings.Count(second, "\n"), report.Lines)
			require.Equal(t, heldBySecond, report.Driver.Billed())
			report, err = provisioning.Replay(report.Next)
			jrRequire(t, err, 1, provisioning.ErrJournalTruncated)
			require.Nil(t, report.Driver)

			all, err := provisioning.BilledInJournal(strings.NewReader(c.first + second))
			require.Equal(t, []provisioning.BilledSlot{c.billed[0], heldBySecond[0], c.billed[1], heldBySecond[1]}, all)
			if c.cut {
				jrRequire(t, err, last+1, provisioning.ErrJournalTruncated)
			} else {
				require.NoError(t, err)
			}
		})
	}

	// The second driver uses the keys of the first and destroys all machines.
	drained, none := jrLife(t, 1, true)
	require.Empty(t, none)
	all, err := provisioning.BilledInJournal(strings.NewReader(whole + drained))
	require.NoError(t, err)
	require.Empty(t, all)

	// The first driver was killed while it wrote its first line.
	report, err := provisioning.Replay(strings.NewReader(lines[0][:50] + second))
	jrRequire(t, err, 1, provisioning.ErrJournalNextDriver)
	require.Nil(t, report.Driver)
	report, err = provisioning.Replay(report.Next)
	require.NoError(t, err)
	require.Equal(t, heldBySecond, report.Driver.Billed())

	// An error in the first journal does not hide the second, even if it is in
	// the last line.
	end := strings.LastIndex(whole, `{"end":`)
	for _, bad := range []string{strings.Replace(whole, "CreateLease", "CreateLoose", 1), whole[:end] + strings.Replace(whole[end:], "pass", "past", 1)} {
		report, err = provisioning.Replay(strings.NewReader(bad + second))
		require.ErrorIs(t, err, provisioning.ErrJournalCorrupt)
		report, err = provisioning.Replay(report.Next)
		require.NoError(t, err)
		require.Equal(t, heldBySecond, report.Driver.Billed())
	}
}

// A label or a group may be called "journal", so that a line contains the key with which a head
// begins. That must neither hide a head, nor make a damaged line look like one that was cut off.
func TestUserTextIsNoJournalHead(t *testing.T) {
	labeled := trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: "a"})
	labeled.Groups[0].Shape.ProviderLabels = map[string]string{"journal": "x"}
	quoting := trace.Shape(1, trace.Group{ID: "w", Count: 1, Image: `{"journal":{"schema":3}}`})
	first, _ := jrLife(t, 1, false)
	const partialLine = `{"pass":{"at":"20`

	for name, c := range map[string]struct {
		shape      provisioning.ClusterShape
		groupRetry map[provisioning.NodeGroupID]provisioning.RetryPolicy
	}{
		"a label":  {shape: labeled},
		"a string": {shape: quoting},
		"a group": {
			shape:      trace.Shape(1, trace.Group{ID: "journal", Count: 1, Image: "a"}),
			groupRetry: map[provisioning.NodeGroupID]provisioning.RetryPolicy{"journal": {InitialDelay: time.Second}},
		},
	} {
		t.Run(name, func(t *testing.T) {
			var second bytes.Buffer
			d, err := provisioning.NewClusterDriver(c.shape, provisioning.Config{Journal: &second, FirstAttempt: 100, GroupRetry: c.groupRetry})
			require.NoError(t, err)
			_, err = d.DriveUntilBlocked(stNow, stIdle)
			require.NoError(t, err)

			report, err := provisioning.Replay(strings.NewReader(first + partialLine + second.String()))
			require.ErrorIs(t, err, provisioning.ErrJournalNextDriver)
			report, err = provisioning.Replay(report.Next)
			require.NoError(t, err)
			require.NoError(t, report.Difference)
			require.Len(t, d.Billed(), 1)
			require.Equal(t, d.Billed(), report.Driver.Billed())

			damaged := strings.Replace(second.String(), "maxNodes", "maxNodez", 1)
			_, err = provisioning.Replay(strings.NewReader(damaged))
			require.ErrorIs(t, err, provisioning.ErrJournalCorrupt)
		})
	}
}

// jrHeap returns how much f allocated in total, in MiB.
func jrHeap(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

// jrEndless repeats a text forever.
type jrEndless string

func (e jrEndless) Read(to []byte) (int, error) {
	n := 0
	for n < len(to) {
		n += copy(to[n:], e)
	}
	return n, nil
}

// The cost of a forged journal depends on its length, not on what its shapes ask
// for.
func TestForgedJournals(t *testing.T) {
	verify.NotWithRace(t)
	whole, _ := jrLife(t, 1, false)
	head := jnBare(jnLines([]byte(whole))[0])
	with := func(old, new string) string {
		require.Contains(t, head, old)
		return strings.Replace(head, old, new, 1)
	}
	shape := head[strings.Index(head, `"shape":{"runId"`)+len(`"shape":`) : len(head)-2]
	wide := with(`"maxNodes":1048576`, `"maxNodes":16777216`)
	pass := `{"pass":{"at":"2026-01-02T12:00:00Z"}}`
	insert := `{"do":{"action":"Insert","node":"w-9","rule":"R0 insert","attempt":1}}`
	var groups strings.Builder
	for i := range 10_000 {
		fmt.Fprintf(&groups, `"g%d":{"InitialDelay":1,"MaxDelay":9000000000000000000,"MaxRestartDelay":9000000000000000000},`, i)
	}
	update := func(generation, count int) string {
		return `{"update":{"shape":` + strings.Replace(strings.Replace(shape, `"generation":1`, fmt.Sprintf(`"generation":%d`, generation), 1),
			`"count":2`, fmt.Sprintf(`"count":%d`, count), 1) + `}}`
	}
	for name, c := range map[string]struct {
		lines []string
		err   error // nil: a difference is expected
		line  int
	}{
		"a million slots":             {[]string{with(`"count":2`, `"count":1048576`), pass}, provisioning.ErrJournalTruncated, 3},
		"a million and another":       {[]string{with(`"count":2`, `"count":1048576`), pass, insert}, nil, 3},
		"sixteen million":             {[]string{strings.Replace(wide, `"count":2`, `"count":16777216`, 1), pass}, provisioning.ErrJournalTooLarge, 1},
		"sixteen million by update":   {[]string{wide, update(2, 16777216), pass}, provisioning.ErrJournalTooLarge, 2},
		"more than the driver allows": {[]string{head, update(2, 16777216), pass}, nil, 2}, // the update was refused, so the line lacks the reason
		"policies of many groups": {[]string{with(`"maxInFlight"`, `"groupRetry":{`+strings.TrimSuffix(groups.String(), ",")+`},"maxInFlight"`), pass},
			provisioning.ErrJournalTruncated, 3},
		"the last attempt": {[]string{strings.Replace(with(`"firstAttempt":1`, fmt.Sprintf(`"firstAttempt":%d`, uint64(math.MaxUint64))),
			`"count":2`, `"count":1048576`, 1), pass}, provisioning.ErrJournalTruncated, 3},
		"deep":          {[]string{head, `{"update":{"shape":` + strings.Repeat(`[`, 1<<20) + strings.Repeat(`]`, 1<<20) + `}}`}, provisioning.ErrJournalCorrupt, 2},
		"deep, unknown": {[]string{head, `{"what":` + strings.Repeat(`{"a":`, 1<<20) + `1` + strings.Repeat(`}`, 1<<20) + `}`}, provisioning.ErrJournalCorrupt, 2},
		"nothing":       {[]string{`{"journal":{"schema":3},"journal":null}`}, provisioning.ErrJournalCorrupt, 1},
	} {
		t.Run(name, func(t *testing.T) {
			var report provisioning.ReplayReport
			var err error
			journal := jnSeal(c.lines)
			bound := uint64(2 + len(journal)>>14)
			cost := jrHeap(func() { report, err = provisioning.Replay(bytes.NewReader(journal)) })
			if c.err != nil {
				jrRequire(t, err, c.line, c.err)
			} else {
				require.NoError(t, err)
				require.Error(t, report.Difference)
				require.Equal(t, c.line, report.Lines+1)
			}
			require.Less(t, cost, bound, "MiB for %d bytes", len(journal))
			cost = jrHeap(func() { _, err = provisioning.BilledInJournal(bytes.NewReader(journal)) })
			require.Less(t, cost, bound, "MiB for %d bytes", len(journal))
		})
	}
	// A paused pass does not decide about a million new slots, even after many
	// updates.
	var journal bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{Journal: &journal})
	require.NoError(t, err)
	d.Pause(context.Background())
	for i := range 100 {
		require.NoError(t, d.UpdateDesired(context.Background(), trace.Shape(uint64(i+2), trace.Group{ID: "w", Count: 1 << 20 * (i % 2), Image: "a"})))
		_, err := d.DriveNext(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), &jnExecutor{})
		require.NoError(t, err)
	}
	cost := jrHeap(func() {
		report, err := provisioning.Replay(&journal)
		require.NoError(t, err)
		require.NoError(t, report.Difference)
		require.Equal(t, 100, report.Passes)
	})
	require.Less(t, cost, uint64(10), "MiB")

	// MaxNodes allows larger shapes.
	report, err := provisioning.Replay(bytes.NewReader(jnSeal([]string{strings.Replace(wide, `"count":2`, `"count":1048577`, 1)})),
		provisioning.ReplayOptions{MaxNodes: 2 << 20})
	require.NoError(t, err)
	require.Zero(t, report.Driver.ExplainCluster(report.Last).Desired, "there was no pass")
}

// The length of a line is bounded.
func TestEndlessJournals(t *testing.T) {
	verify.Slow(t)
	t.Parallel()
	_, err := provisioning.Replay(jrEndless(strings.Repeat("\x00", 1<<16)))
	jrRequire(t, err, 1, provisioning.ErrJournalCorrupt)
	_, err = provisioning.BilledInJournal(jrEndless(strings.Repeat("yes\n", 1<<14)))
	jrRequire(t, err, 1, provisioning.ErrJournalCorrupt)
}

var jrValue = regexp.MustCompile(`"[^"]*"|-?[0-9]+|true|false|null`)

// No forged line makes a replay panic or run forever.
func TestProp_AForgedLineBreaksNothing(t *testing.T) {
	verify.Slow(t)
	values := []string{`0`, `-1`, `1`, `18446744073709551615`, `9223372036854775807`, `16777216`, `null`, `true`, `{}`, `[]`,
		`""`, `"w-0"`, `"w-16777215"`, `"CreateLease"`, `"Ambiguous"`, `"\u0000b64:/w=="`,
		`"0001-01-01T00:00:00Z"`, `"2000-01-01T00:00:00Z"`, `"2191-01-01T00:00:00Z"`, `"9999-12-31T23:59:59Z"`}
	rapid.Check(t, func(t *rapid.T) {
		_, journal := jnRecord(t, trace.Draw(t, trace.Options{Chapters: 1}))
		var bare []string
		for _, line := range jnLines(journal) {
			bare = append(bare, jnBare(line))
		}
		for range rapid.IntRange(1, 5).Draw(t, "forgeries") {
			i := rapid.IntRange(0, len(bare)-1).Draw(t, "line")
			switch rapid.IntRange(0, 4).Draw(t, "how") {
			case 0:
				bare = slices.Insert(bare, i, bare[i])
			case 1:
				bare[i] = bare[rapid.IntRange(0, len(bare)-1).Draw(t, "other line")]
			default:
				at := rapid.SampledFrom(jrValue.FindAllStringIndex(bare[i], -1)).Draw(t, "value")
				bare[i] = bare[i][:at[0]] + rapid.SampledFrom(values).Draw(t, "with") + bare[i][at[1]:]
			}
		}
		report, _ := provisioning.Replay(bytes.NewReader(jnSeal(bare)))
		if report.Driver != nil {
			report.Driver.Snapshot() // all locks are free
		}
		_, _ = provisioning.BilledInJournal(bytes.NewReader(jnSeal(bare)))
	})
}

// Another version may word a refusal in another way.
func TestReplayIgnoresTheTextOfARefusal(t *testing.T) {
	var text bytes.Buffer
	d, err := provisioning.NewClusterDriver(trace.Shape(1), provisioning.Config{Journal: &text})
	require.NoError(t, err)
	require.NoError(t, d.Teardown(context.Background()))
	require.ErrorIs(t, d.UpdateDesired(context.Background(), trace.Shape(9)), provisioning.ErrTeardown)
	x, err := provisioning.NewExecutor(trace.Steady{}, provisioning.ExecutorConfig{Deliver: d.Deliver})
	require.NoError(t, err)
	_, err = d.DriveUntilBlocked(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), x)
	require.NoError(t, err)
	replay := func(refused string) provisioning.ReplayReport {
		lines := jnLines(text.Bytes())
		for i := range lines {
			lines[i] = strings.Replace(jnBare(lines[i]), `,"refused":"`+provisioning.ErrTeardown.Error()+`"`, refused, 1)
		}
		report, err := provisioning.Replay(bytes.NewReader(jnSeal(lines)))
		require.NoError(t, err)
		return report
	}
	require.NoError(t, replay(`,"refused":"it \"drains\""`).Difference)
	require.Error(t, replay("").Difference, "it was accepted")
}
