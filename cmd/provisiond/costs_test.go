//go:build linux

// This file runs the manual's recipe for costs on the log that the shipped unit writes.

package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// costOf runs the recipe. Its provisiond is that of the site, and its journalctl prints each line of a log as if the
// line had been written at the given time.
func (s *site) costOf(log string, at time.Time) (float64, error) {
	recipe := regexp.MustCompile("(?s)what did it cost\\?\n.*?```sh\n(.*?)```").FindStringSubmatch(textOfExample(s.t, "../../docs/operate.md"))
	require.NotNil(s.t, recipe)
	var journal strings.Builder
	for line := range strings.Lines(log) {
		fmt.Fprintf(&journal, "%d.000000 host provisiond[712]: %s", at.Unix(), line)
	}
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, "journal"), []byte(journal.String()), 0o600))

	provisiond := s.command(s.t.Context())
	shell := exec.CommandContext(s.t.Context(), "sh", "-c", `
		provisiond() { "$0" "$@"; }
		journalctl() { case "$*" in "-u provisiond -o short-unix --since @"*) cat journal ;; esac; }
		`+recipe[1], provisiond.Path)
	shell.Dir, shell.Env = provisiond.Dir, provisiond.Env
	out, err := shell.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("%w: %s", err, out)
	}
	return strconv.ParseFloat(strings.TrimSpace(string(out)), 64)
}

// A machine costs 1 a second here.
func TestTheRecipeForCostsCountsEndedAndRunningMachines(t *testing.T) {
	if _, err := exec.LookPath("jq"); err != nil {
		t.Skip(err)
	}
	require.Regexp(t, `(?m)^ExecStart=\S+ run -config \S+$`, textOfExample(t, "provisiond.service"), "the service below has to log as the unit does")
	s := newSite(t)
	s.write(`providers: {here: {local: {}}}
groups:
  priced: {count: 1, command: [sleep, "600"], capacity: {alternatives: [{name: spot, pricePerHour: 3600}]}}
  unpriced: {count: 1, command: [sleep, "600"]}
`)
	cost := func(log string, at time.Time) float64 {
		t.Helper()
		sum, err := s.costOf(log, at)
		require.NoError(t, err)
		return sum
	}
	began := time.Now().Truncate(time.Second)
	s.start()
	s.await("both machines are rented", func() bool { return strings.Count(s.log(), " MachineRented ") == 2 })
	rented := time.Now()
	time.Sleep(time.Second) // so that the log does not round the billed time to 0
	least := time.Since(rented).Seconds()
	running := cost(s.log(), time.Now())
	assert.GreaterOrEqual(t, running, least)
	assert.LessOrEqual(t, running, time.Since(began).Seconds())

	s.edit("count: 1", "count: 0")
	s.run("reload")
	s.await("both machines are gone", func() bool { return strings.Count(s.log(), " MachineGone ") == 2 })
	s.await("the status has no machine", func() bool { return !strings.Contains(s.run("status", "-json"), "rentedAt") })
	log := s.log()
	found := regexp.MustCompile(`pricePerHour=3600 billed=(\S+)`).FindStringSubmatch(log)
	require.NotNil(t, found)
	billed, err := time.ParseDuration(found[1])
	require.NoError(t, err)
	require.Positive(t, billed)
	assert.Equal(t, billed.Seconds(), cost(log, time.Now()))

	const day = 24 * time.Hour
	billedFor := func(d time.Duration) string {
		return strings.Replace(log, found[0], fmt.Sprint("pricePerHour=3600 billed=", d), 1)
	}
	for _, d := range []time.Duration{14*time.Minute + 10*time.Second, 26*time.Hour + 3*time.Second} {
		assert.Equal(t, d.Seconds(), cost(billedFor(d), time.Now()), d)
	}
	assert.InDelta(t, day.Seconds(), cost(billedFor(30*day), time.Now().Add(-6*day)), 2*time.Hour.Seconds(), "only one of its days is in the last week")

	s.kill()
	_, err = s.costOf(log, time.Now())
	assert.Error(t, err, "without the service, the sum would lack the running machines")
}
