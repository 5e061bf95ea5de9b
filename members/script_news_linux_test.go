//go:build scripts

package members

import (
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// restartWith stops the command, and lets it start again under further lines. With pause=3600, no interval ends in the
// rest of the test, so each report is one for news.
func (r *rig) restartWith(lines string) {
	r.await("running", "1")
	r.answer("order=stop\n", false)
	r.await("running", "")
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lines, r.reports = lines, nil
}

// count returns the number of reports, since the last await or restartWith, that have all the fields of a query.
func (r *rig) count(query string) (n int) {
	want, err := url.ParseQuery(query)
	assert.NoError(r.t, err)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, report := range r.reports {
		matches := true
		for field := range want {
			matches = matches && report.Get(field) == want.Get(field)
		}
		if matches {
			n++
		}
	}
	return n
}

func (r *rig) eventually(what string, holds func() bool) {
	r.t.Helper()
	require.Eventually(r.t, holds, time.Minute, 20*time.Millisecond, what)
}

func (r *rig) awaitCount(query string, n int) {
	r.t.Helper()
	r.eventually(query, func() bool { return r.count(query) >= n })
}

func (r *rig) linesOf(file string) int { return strings.Count(r.read(file), "\n") }

func TestScript_ReportsNewsAtOnceButCountsOnlyIntervals(t *testing.T) {
	eachShell(t, "echo >>checks; test -e well", func(t *testing.T, r *rig) {
		r.restartWith("pause=3600\nfounding=1\nswactor_host=192.0.2.7\n")
		checks := r.linesOf("checks")
		r.eventually("it checks again and again", func() bool { return r.linesOf("checks") >= checks+3 })
		r.write("well", "")
		r.awaitCount("health=passed&stopped=", 1)
		r.write("exit", "")
		r.awaitCount("exits=1&running=&health=&repeats=1", 1)
		assert.LessOrEqual(t, r.count("health=failed"), 1, "only the last short interval may count a failure")
		assert.Equal(t, "\n192.0.2.7\n", r.read("starts"), "it rests until an interval has passed")
	})
}

func TestScript_OnlyAFounderIsCheckedBeforeAnIntervalHasPassed(t *testing.T) {
	eachShell(t, "true", func(t *testing.T, r *rig) {
		r.restartWith("pause=3600\nfounding=0\n")
		r.awaitCount("running=1", 1)
		assert.Never(t, func() bool { return r.count("health=passed") > 0 }, 2*time.Second, 100*time.Millisecond)
	})
}

func TestScript_HoldsItsReportsWhileItHasATicket(t *testing.T) {
	eachShell(t, "true", func(t *testing.T, r *rig) {
		r.await("health", "passed")
		r.mu.Lock()
		r.lines = "pause=3600\nnext=1-a\nswactor_ticket=a\n"
		r.mu.Unlock()
		r.awaitCount("ticket=a", 1)

		// Anything but "same" lets it ask, such as the answer of an earlier release.
		r.mu.Lock()
		r.lines = "pause=3600\nnext=1-a\nswactor_ticket=b\n"
		r.mu.Unlock()
		r.eventually("it asks, and holds again", func() bool {
			select {
			case r.holds <- "# members\norder=stop\n# end\n":
			default:
			}
			return r.count("ticket=b") > 0
		})
		assert.Equal(t, 1, r.linesOf("starts"))

		// It notices an exit while its report is held, and so it does SIGTERM at the end of the test.
		r.write("exit", "")
		r.awaitCount("exits=1&ticket=", 1)
	})
}

func TestScript_ARankStartsAgainAtOnceOnlyAfterItsFirstExit(t *testing.T) {
	l := newLab(t, []Group{{ID: "g", Membership: Gang, Count: 1}}, []int{1}, []Commands{{Command: commandOf("")}})
	l.keeper.pause = time.Hour
	l.run()
	l.awaitLine("g-0.starts", 1)
	l.touch("g-0.exit")
	l.awaitLine("g-0.starts", 2)
	l.touch("g-0.exit")
	assert.Never(t, func() bool { return len(l.lines("g-0.starts")) > 2 }, 2*time.Second, 100*time.Millisecond)
}

func TestScript_CheckOnceEndsWithTheFirstSuccessOfEachStart(t *testing.T) {
	eachShellWith(t, Commands{Health: []string{"sh", "-c", "echo >>checks; test -e well"}, CheckOnce: true}, func(t *testing.T, r *rig) {
		r.await("health", "failed")
		r.write("well", "")
		r.await("health", "passed")
		checks := r.linesOf("checks")
		require.NoError(t, os.Remove(filepath.Join(r.dir, "well")))
		r.awaitCount("health=passed", 4)
		assert.Equal(t, checks, r.linesOf("checks"))

		r.write("well", "")
		r.restartWith("swactor_skip=100000\n")
		r.awaitCount("health=passed", 1)
		assert.Equal(t, checks+1, r.linesOf("checks"))
		assert.Never(t, func() bool { return r.count("health=passed") > 1 }, time.Second, 100*time.Millisecond)
		r.write("exit", "")
		r.awaitCount("exits=1", 1)
	})
}

func TestScript_KnowsItsAddressAfterARebootWithoutTheService(t *testing.T) {
	l := newLab(t, []Group{{ID: "app", WaitForAddress: true}}, []int{1}, []Commands{{Command: commandOf("$SWACTOR_HOST")}})
	l.run()
	app := l.awaitUp("app", 0, 0)
	l.await("it is armed", func() bool { return l.isArmed(app) })
	l.off.Store(true)
	l.reboot(app)
	l.awaitLine("app-0.starts", 2)
	assert.Equal(t, []string{app.Host, app.Host}, l.lines("app-0.starts"))
}

func TestScript_LeavesAHostOfTheEnvAlone(t *testing.T) {
	l := newLab(t, []Group{{ID: "app"}}, []int{1}, []Commands{{Command: commandOf("$SWACTOR_HOST")}}, "SWACTOR_HOST", "my own")
	l.run()
	assert.Equal(t, "my own", l.awaitLine("app-0.starts", 1))
}

// The stand-in for su does what the real one does at SIGTERM, only without the delay of two seconds.
func TestScript_ACommandBehindSuGetsSIGTERMItself(t *testing.T) {
	su := filepath.Join(t.TempDir(), "su")
	command := append([]string{su}, commandOf("")...)
	l := newLab(t, []Group{{ID: "g", Membership: Gang, Count: 2}}, []int{2}, []Commands{{Command: command}})
	require.NoError(t, os.WriteFile(su, []byte("#!/bin/sh\n\"$@\" &\ntrap 'kill -KILL $!' TERM\nwait $!\n"), 0o700))
	l.run()
	l.awaitUp("g", 0, 0)
	l.awaitLine("g-0.starts", 1) // or it could get SIGTERM before it has set its trap
	l.touch("g-1.exit")
	l.awaitLine("g-0.starts", 2)
	l.awaitLine("g-1.starts", 2)
	assert.Len(t, l.lines("g-0.terms"), 1, "at the end of a round")

	require.NoError(t, l.c.Retire(t.Context(), l.awaitUp("g", 1, 0).Key, "routine"))
	l.awaitLine("g-1.terms", 1)
}

func TestScript_ADrainDoesNotWaitForTheIntervalOfPhonehome(t *testing.T) {
	l := newLabWith(t, labTimes{isSleepy: true}, []Group{{ID: "job"}}, []int{1}, []Commands{{Command: commandOf("")}})
	l.run()
	l.awaitUp("job", 0, 0)
	l.awaitLine("job-0.starts", 1)

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute) // a third of the interval
	defer cancel()
	require.NoError(t, l.c.Teardown(ctx))
	require.Len(t, l.lines("job-0.terms"), 1)
}
