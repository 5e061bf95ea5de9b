//go:build proof

// This file adds up what the stories of a test have cost, and compares those totals with testdata/totals.txt. A single story
// may be slow or dear for many good reasons, which no rule can tell from bad ones. But the fixed stories of a short form
// repeat, so their totals move only if the library does. This records the totals of a test again:
//
//	go test -tags proof ./internal/test/sim/judge -run JobService -update
//
// If a total rises, say in the commit which rule it pays for. Change the stories in a commit of their own.

package judge

import (
	"flag"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var updates = flag.Bool("update", false, "record the totals of the short forms in "+totalsFile)

const totalsFile = "testdata/totals.txt"

// A cost is something that a user would rather have less of.
type cost int

const (
	// waiting counts the minutes in which a job waits although Max has room, a group lacks a working machine, or a task its result.
	// It leaves out those in which the service could rent nothing, because they follow from the story.
	waiting cost = iota
	// billing counts the minutes in which a machine is billed, and is neither at work nor wanted as a warm one. The rest of
	// the bill follows from the story, and would only hide a change.
	billing
	rents
	// calls counts the times at which the operator has had to do something before the story came to rest.
	calls
	// excuses counts the limits that a story has met, apart from the losses, which have their known results.
	excuses
	// highWaiting and highBilling are the 90th percentiles of the stories, if a test has at least ten. A tenth of the stories
	// has a third of a sum, so a gain in a few of them could hide a regression in all others.
	highWaiting
	highBilling
	costs
)

var costNames = [costs]string{"waiting", "billing", "rents", "calls", "excuses", "waiting-p90", "billing-p90"}

func (c cost) String() string { return costNames[c] }

type totals [costs]int

func totalsOf(stories []totals) (sum totals) {
	for _, spent := range stories {
		for c := range costs {
			sum[c] += spent[c]
		}
	}
	percentile := func(c cost) int {
		sorted := slices.SortedFunc(slices.Values(stories), func(a, b totals) int { return a[c] - b[c] })
		return sorted[len(sorted)*9/10-1][c]
	}
	if len(stories) >= 10 {
		sum[highWaiting], sum[highBilling] = percentile(waiting), percentile(billing)
	}
	return sum
}

func (t totals) String() string {
	return fmt.Sprintf("%d minutes of waiting, %d minutes billed in vain, %d rents, %d calls for a person, %d excuses",
		t[waiting], t[billing], t[rents], t[calls], t[excuses])
}

// countMinute is called once a minute.
func (w *world) countMinute() {
	isPaidFor := func(m *machine) bool { return m.health != switchedOff || m.errand != inReserve }
	spent := &w.verdict.spent
	for _, m := range w.billed() {
		if isPaidFor(m) {
			spent[billing]++
		}
	}
	waiters := 0
	for _, g := range w.groups {
		useful, lacking := w.useOf(g)
		spent[billing] -= useful
		waiters += lacking
	}
	if n := w.neighbor; n != nil {
		spent[billing] -= w.usefulForJobs(n.group)
		waiters += min(n.waitingJobs(), w.pool.Max-n.count(w.busy))
	}
	if w.machinesAreToBeHad() {
		spent[waiting] += waiters
	}
}

// machinesAreToBeHad reports whether the service could learn that it needs a machine, and rent one that joins.
func (w *world) machinesAreToBeHad() bool {
	isHindered := slices.ContainsFunc([]spell{paused, pausedAll, soldOut, lockedOut, networkCut, groupRemoved}, w.during)
	isAtQuota := w.during(atQuota) && len(w.machines) >= w.quota
	isRefused := slices.ContainsFunc(w.groups, func(g *group) bool { return g.image.flaw == refused })
	return w.serves() && w.systemWorks() && !isHindered && !isAtQuota && !isRefused
}

// useOf returns how many machines of a group are useful at present, and how many of its machines or jobs have to wait.
func (w *world) useOf(g *group) (useful, lacking int) {
	switch {
	case g.role == taskRole && w.wantedRun().result.Ended, w.isSidecar(g) && w.isSpare(&machine{group: g}):
		return 0, 0
	case g.role == taskRole:
		return g.count(w.commandRuns), 1
	case w.pool != nil && (w.cluster == nil || g.role == scaledRole):
		if g == w.groups[0] && !w.operator.tearsDown {
			lacking = w.waitingBelowMax()
		}
		return w.usefulForJobs(g), lacking
	case w.operator.tearsDown:
		return g.count(w.busy), 0
	case w.cluster != nil:
		useful = g.count(w.passesCheck)
	default:
		useful = g.count((*machine).takesJobs)
	}
	return min(useful, g.size()), max(g.size()-useful, 0)
}

// usefulForJobs counts the machines that have a job, and as many idle ones as Warm asks for.
func (w *world) usefulForJobs(g *group) int {
	warm := w.pool.Warm
	if w.neighbor != nil {
		warm = w.warmOf(g)
	}
	if w.operator.tearsDown {
		warm = 0
	}
	idle := g.count(func(m *machine) bool { return w.fit(m) && !w.busy(m) })
	return g.count(w.busy) + min(idle, (w.untilZero(warm)+w.pool.places()-1)/w.pool.places())
}

// waitingBelowMax returns how many of the waiting jobs could run if the pool had all its machines. Most waiting is due to a
// burst that exceeds Max, which no library could shorten.
func (w *world) waitingBelowMax() int {
	running, able := 0, 0
	for _, j := range w.jobs.open {
		switch {
		case j.on != nil:
			running++
		case !j.over && j.kind != unknownJob && !(j.blocked && w.now < w.block.until):
			able++
		}
	}
	return max(0, min(able, w.pool.Max*w.pool.places()-running))
}

// A record has the totals that a test is expected to have.
type record struct {
	stories       uint32 // a digest of them
	spent, margin totals
}

// digestOf covers the settings too, because they are drawn together with the seed and the steps.
func digestOf(stories []story) uint32 {
	digest := crc32.NewIEEE()
	for _, s := range stories {
		fmt.Fprint(digest, s.seed, s.steps)
	}
	return digest.Sum32()
}

// skews are those with which recordTotals plays the stories again.
var skews = []time.Duration{time.Second, 2 * time.Second, 3 * time.Second, 5 * time.Second, 7 * time.Second}

// recordTotals measures how far the totals move by chance. A harmless change of the library shifts its calls by seconds, after
// which an incident may hit another machine. So the stories are played again with boots that take some seconds longer.
func recordTotals(t *testing.T, test string, stories []story, unskewed totals) {
	plays := []totals{unskewed}
	for _, skew := range skews {
		var spent []totals
		for _, s := range stories {
			s.skew = skew
			v := play(t, s, nil)
			assert.Empty(t, v.first, "with a skew of %v:\n%v", skew, s)
			spent = append(spent, v.spent)
		}
		plays = append(plays, totalsOf(spent))
	}
	records := readRecords(t)
	records[test] = newRecord(digestOf(stories), plays)
	writeRecords(t, records)
}

// newRecord keeps the totals of the first play. The margin is one and a half times the range of six plays, which is about four
// standard deviations. It adds 3%, or at least 1, for the chance that six plays do not show.
func newRecord(stories uint32, plays []totals) record {
	r := record{stories: stories, spent: plays[0]}
	for c := range costs {
		least, most := r.spent[c], r.spent[c]
		for _, p := range plays {
			least, most = min(least, p[c]), max(most, p[c])
		}
		r.margin[c] = (most-least)*3/2 + max(1, r.spent[c]*3/100)
	}
	return r
}

// judge also fails if a total has fallen by more than its margin, because the next regression could hide in that gain.
func (r record) judge(t testing.TB, stories uint32, got totals) {
	t.Helper()
	if stories != r.stories {
		t.Errorf("%s has no totals of these stories, so record them with -update", totalsFile)
		return
	}
	for c := range costs {
		switch change := got[c] - r.spent[c]; {
		case change > r.margin[c]:
			t.Errorf("the total of %v has risen to %d, from %d±%d", c, got[c], r.spent[c], r.margin[c])
		case change < -r.margin[c]:
			t.Errorf("the total of %v has fallen to %d, from %d±%d, so record it with -update", c, got[c], r.spent[c], r.margin[c])
		}
	}
}

// readRecords returns the record of each test by its name without "TestProp_".
func readRecords(t *testing.T) map[string]record {
	text, err := os.ReadFile(totalsFile)
	require.NoError(t, err)
	_, rows, _ := strings.Cut(string(text), "\n")
	records := map[string]record{}
	for row := range strings.Lines(rows) {
		var test string
		var r record
		format, fields := "%s %x", []any{&test, &r.stories}
		for c := range costs {
			format, fields = format+" %d±%d", append(fields, &r.spent[c], &r.margin[c])
		}
		_, err := fmt.Sscanf(row, format, fields...)
		require.NoError(t, err, row)
		records[test] = r
	}
	return records
}

func writeRecords(t *testing.T, records map[string]record) {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "test\tstories\t%s\n", strings.Join(costNames[:], "\t"))
	for _, test := range slices.Sorted(maps.Keys(records)) {
		r := records[test]
		fmt.Fprintf(table, "%s\t%08x", test, r.stories)
		for c := range costs {
			fmt.Fprintf(table, "\t%d±%d", r.spent[c], r.margin[c])
		}
		fmt.Fprintln(table)
	}
	require.NoError(t, table.Flush())
	require.NoError(t, os.WriteFile(totalsFile, []byte(text.String()), 0o644))
}

func TestATotalFailsOutsideOfItsMargin(t *testing.T) {
	r := newRecord(7, []totals{{waiting: 1000, billing: 100}, {waiting: 1020, billing: 100}})
	require.Equal(t, record{7, totals{waiting: 1000, billing: 100}, totals{60, 3, 1, 1, 1, 1, 1}}, r)
	failures := func(stories uint32, got totals) int {
		c := &failureCounter{TB: t}
		r.judge(c, stories, got)
		return c.failures
	}
	assert.Zero(t, failures(7, totals{waiting: 1060, billing: 97, calls: 1}))
	assert.Equal(t, 1, failures(7, totals{waiting: 1061, billing: 100}))
	assert.Equal(t, 2, failures(7, totals{waiting: 1000, billing: 96, calls: 2}))
	assert.Equal(t, 1, failures(8, r.spent), "the stories have changed")
}

func TestAGainInOneStoryHidesNoRegressionInTheOthers(t *testing.T) {
	before := append(slices.Repeat([]totals{{waiting: 10}}, 9), totals{waiting: 100})
	after := append(slices.Repeat([]totals{{waiting: 20}}, 9), totals{waiting: 10})
	assert.Equal(t, totals{waiting: 190, highWaiting: 10}, totalsOf(before))
	assert.Equal(t, totals{waiting: 190, highWaiting: 20}, totalsOf(after))
}
