//go:build scripts

package members

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	inRound   = "next=1-a\n"
	endsRound = "order=stop\nnext=2-a\n"
)

// rankOf returns a command that runs a prologue if it is in a round, and ends with the status in the file "status".
func rankOf(prologue string) []string {
	return []string{"sh", "-c", `if test -e .round; then ` + prologue + `; echo >>starts; fi
		until test -s status || test -e exit; do sleep 0.1; done
		cut -d' ' -f1 /proc/uptime | tr -d . >last-words; exit $(cat status)`}
}

// beginRound returns once the command runs in a round, and has run its prologue.
func (r *rig) beginRound() {
	r.restartWith(inRound)
	r.eventually("it starts", func() bool { return r.linesOf("starts") == 1 })
}

// powerCycle kills the script, and starts it again.
func (r *rig) powerCycle() {
	require.NoError(r.t, syscall.Kill(-r.agent.Process.Pid, syscall.SIGKILL))
	require.EqualError(r.t, r.agent.Wait(), "signal: killed")
	r.boot()
}

func (r *rig) number(text string) int {
	r.t.Helper()
	n, err := strconv.Atoi(strings.TrimSpace(text))
	require.NoError(r.t, err)
	return n
}

func TestScript_TimesTheExitOfARankDuringACheck(t *testing.T) {
	// The check ends the command, and notes the time a while after the script has noted the exit. A script that
	// notes it only between two checks lets this one run into its time limit.
	const check = `test -e armed || exit 0; echo 7 >status; until grep -q "^$(cat pid) " .swactor-exit; do sleep 0.1; done; sleep 0.5
		cut -d' ' -f1 /proc/uptime | tr -d . >check-ends`
	eachShellWith(t, Commands{Command: rankOf("echo $$ >pid"), Health: []string{"sh", "-c", check}}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.await("health", "passed")
		r.answer("order=wait\n"+inRound, false)
		r.write("armed", "")
		report := r.await("cause", "exit")
		assert.Equal(t, "7", report.Get("status"))
		assert.GreaterOrEqual(t, r.number(report.Get("exited_at")), r.number(r.read("last-words")))
		assert.Less(t, r.number(report.Get("exited_at")), r.number(r.read("check-ends")))
		assert.GreaterOrEqual(t, r.number(report.Get("clock")), r.number(r.read("check-ends")))
		assert.NoFileExists(t, filepath.Join(r.dir, ".done"))
	})
}

// See https://github.com/pytorch/pytorch/issues/68258.
func TestScript_ARankReportsWhileItWritesItsCheckpoint(t *testing.T) {
	const saves = `trap 'echo >>terms; until test -e go-on || test -e exit; do sleep 0.1; done; echo saved; exit 0' TERM`
	eachShellWith(t, Commands{Command: rankOf(saves)}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer(endsRound+"swactor_grace=3600\n", false)
		r.awaitCount("running=1&stopping=1&health=passed", 27) // which stand for more than two minutes
		r.write("go-on", "")
		report := r.await("running", "")
		assert.Equal(t, []string{"0", "", ""}, []string{report.Get("exits"), report.Get("cause"), report.Get("stopping")})
		assert.Contains(t, r.read("log"), "saved\n")
		assert.Equal(t, 1, r.linesOf("terms"))
		assert.NoFileExists(t, filepath.Join(r.dir, ".done"), "it was asked to exit")
	})
}

func TestScript_LogsThatItKillsARank(t *testing.T) {
	eachShellWith(t, Commands{Command: rankOf(`echo $$ >pid; trap '' TERM`)}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer(endsRound+"swactor_grace=3600\n", false)
		r.awaitCount("stopping=1", 3)
		r.answer(endsRound+"swactor_grace=10\n", false)
		r.await("running", "")
		assert.Contains(t, r.read("log"), "members: the command has not stopped within 10 seconds, so it is killed\n")
		r.eventually("it is gone", func() bool { return syscall.Kill(r.number(r.read("pid")), 0) != nil })
	})
}

func TestScript_ARankReportsItsExitBeforeItsChildrenHaveStopped(t *testing.T) {
	const leaves = `sh -c 'trap "echo >>terms" TERM; : >trapped; until test -e go-on || test -e exit; do sleep 0.1; done' &
		until test -e trapped; do sleep 0.1; done`
	eachShellWith(t, Commands{Command: rankOf(leaves)}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer("order=wait\nswactor_grace=3600\n"+inRound, false)
		r.write("status", "3")
		report := r.await("cause", "exit")
		assert.Equal(t, []string{"1", "1", "3"}, []string{report.Get("running"), report.Get("stopping"), report.Get("status")})
		r.eventually("the child gets SIGTERM", func() bool { return r.linesOf("terms") == 1 })
		r.write("go-on", "")
		report = r.await("running", "")
		assert.Equal(t, []string{"1", "exit"}, []string{report.Get("exits"), report.Get("cause")})
	})
}

func TestScript_WhatIsDoneStaysDoneAfterAReboot(t *testing.T) {
	eachShellWith(t, Commands{Command: rankOf("echo $$ >pid")}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer(inRound, true)
		r.write("status", "0")
		r.await("cause", "exit")
		r.powerCycle()
		r.await("have", "0-disk")
		r.awaitCount("cause=exit&status=0&round=1-a&running=", 6)
		assert.Equal(t, 1, r.linesOf("starts"), "it has had no order")

		// The next round is not done, and does not start by itself either.
		require.NoError(t, os.Remove(filepath.Join(r.dir, "status")))
		r.answer("next=2-a\n", false)
		r.eventually("it starts", func() bool { return r.linesOf("starts") == 2 })
		r.answer("next=2-a\n", true)
		r.powerCycle()
		require.NoError(t, syscall.Kill(r.number(r.read("pid")), syscall.SIGKILL))
		r.await("cause", "reboot")
		r.awaitCount("cause=reboot&exits=0&round=2-a&running=", 6)
		assert.Equal(t, 2, r.linesOf("starts"))
	})
}

func TestScript_AnExitDuringAShutdownIsNoSuccess(t *testing.T) {
	eachShellWith(t, Commands{Command: rankOf(":")}, func(t *testing.T, r *rig) {
		require.NoError(t, os.WriteFile(filepath.Join(r.dir, "systemctl"), []byte("#!/bin/sh\necho stopping\n"), 0o700))
		r.beginRound()
		r.answer("order=wait\n"+inRound, false)
		r.write("status", "0")
		require.EqualError(t, r.agent.Wait(), "exit status 143")
		assert.Zero(t, r.count("cause=exit"))
		r.boot()
		r.await("cause", "reboot")
	})
}

// The two minutes of a rank are 24 intervals, which take 10 seconds in the lab. The script of an earlier release ignores
// the StopTimeout, but counts its two minutes in real time.
func TestScript_AllRanksSaveTheirCheckpointsWhenOneLeaves(t *testing.T) {
	for name, isOld := range map[string]bool{"present": false, "earlier": true} {
		t.Run(name, func(t *testing.T) {
			saves := []string{"sh", "-c", note + `trap 'sleep 14; note saves; exit' TERM; note starts
				while test -e "$OUT/works"; do sleep 0.3; done`}
			l := newLab(t, []Group{{ID: "g", Membership: Gang, Count: 2, StopTimeout: time.Hour}}, []int{2}, []Commands{{Command: saves}})
			l.old.Store(isOld)
			l.touch("works")
			l.run()
			stayer := l.awaitUp("g", 0, 0)
			l.awaitLine("g-0.starts", 1)
			l.awaitLine("g-1.starts", 1)
			require.NoError(t, l.c.Retire(t.Context(), l.awaitUp("g", 1, 0).Key, "routine"))
			l.awaitLine("g-0.starts", 2)
			assert.Len(t, l.lines("g-0.saves"), 1)
			assert.Len(t, l.lines("g-1.saves"), 1)
			assert.Equal(t, stayer.Key, l.awaitUp("g", 0, 0).Key)
			require.NoError(t, os.Remove(filepath.Join(l.out, "works")))
		})
	}
}

func TestScript_EndsTheLastLineOfACommandBeforeItsOwn(t *testing.T) {
	eachShellWith(t, Commands{Command: rankOf("printf 42")}, func(t *testing.T, r *rig) {
		r.beginRound()
		r.answer("order=wait\n"+inRound, false)
		r.write("status", "0")
		r.await("cause", "exit")
		assert.Contains(t, r.read("log"), "42\nmembers: the command has exited with status 0\n")
	})
}
