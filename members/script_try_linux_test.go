//go:build scripts

package members

import (
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestScript_AMachineKeepsItsDirectoryAndItsRulesThroughAReboot(t *testing.T) {
	command := Commands{Command: commandOf(`${PWD#$PHONEHOME} $PYTHONUNBUFFERED $(ls -A; touch checkpoint)`), Health: []string{"test", "-e", "checkpoint"}}
	limits := Commands{Command: commandOf("$(ulimit -S -n) $(ulimit -H -n)")}
	l := newLab(t, []Group{{ID: "app"}, {ID: "job", Task: &Task{MaxDuration: -1}}}, []int{1, 1}, []Commands{command, limits})
	l.run()
	app := l.awaitUp("app", 0, 0)
	soft, hard, _ := strings.Cut(l.awaitLine("job-0.starts", 1), " ")
	assert.Equal(t, hard, soft)
	l.off.Store(true)
	l.reboot(app)
	l.awaitLine("app-0.starts", 2)
	assert.Equal(t, []string{"/work 1", "/work 1 checkpoint"}, l.lines("app-0.starts"))
}

func TestScript_ARebootMarksTheOutputThatItMayHaveLost(t *testing.T) {
	l := newLab(t, []Group{{ID: "app"}}, []int{1}, []Commands{{Command: commandOf("started")}})
	l.run()
	app := l.awaitUp("app", 0, 0)
	l.switchOff(app)
	require.NoError(t, os.WriteFile(l.pathOf(app, "home/log"), []byte("half a li"), 0o600))
	l.switchOn(app)
	l.awaitLine("app-0.starts", 2)
	log, err := os.ReadFile(l.pathOf(app, "home/log"))
	require.NoError(t, err)
	assert.Contains(t, string(log), "half a li\nphonehome: the machine has booted again, so some earlier output may be missing\n")
}

func TestScript_ChecksHaveTheSecretsAgainAfterItsDeath(t *testing.T) {
	l := newLab(t, []Group{{ID: "db", Membership: Quorum}}, []int{1}, []Commands{{
		Command: commandOf("$PPID"), Health: []string{"sh", "-c", note + `note checks "$TOKEN"`},
	}})
	require.NoError(t, l.keeper.SetSecrets("db", map[string]string{"TOKEN": "token"}))
	l.run()
	db := l.awaitUp("db", 0, 0)
	script, err := strconv.Atoi(l.awaitLine("db-0.starts", 1))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(script, syscall.SIGKILL))
	l.awaitLine("db-0.checks", len(l.lines("db-0.checks"))+3)
	assert.NotContains(t, l.lines("db-0.checks"), "")
	assert.Equal(t, db.Key, l.awaitUp("db", 0, 0).Key)
	assert.Len(t, l.lines("db-0.starts"), 1)
	assert.Empty(t, l.lines("db-0.terms"))
}

func TestScript_MachinesOf8c218144KeepTheirFilesAndTheirDirectory(t *testing.T) {
	command := Commands{Command: commandOf("$SWACTOR_FOUNDING ${PWD##*/}")}
	l := newLab(t, []Group{{ID: "db", Membership: Quorum}, {ID: "app"}}, []int{1, 1}, []Commands{command, command})
	l.release = "8c218144"
	l.old.Store(true)
	l.run()
	db, app := l.awaitUp("db", 0, 0), l.awaitUp("app", 0, 0)
	l.await("the quorum is armed again", func() bool { return l.bootsWithGuard(db) })
	assert.False(t, l.bootsWithGuard(app), "its loop would no longer watch the script")
	l.old.Store(false)

	for boots, isOff := range []bool{false, true} {
		l.off.Store(isOff)
		for _, m := range []Member{db, app} {
			starts := string(m.Key.Node) + ".starts"
			assert.Len(t, l.lines(starts), boots+1)
			l.reboot(m)
			assert.Equal(t, "0 home", l.awaitLine(starts, boots+2))
			assert.NoFileExists(t, l.pathOf(m, "home/.swactor-started"))
		}
	}
	l.off.Store(false)
	assert.FileExists(t, l.pathOf(db, "home/.swactor-loop"), "it runs the present loop")
	assert.FileExists(t, l.pathOf(app, "home/.swactor-try"), "it has fetched the present script")
	assert.Equal(t, db.Key, l.awaitUp("db", 0, 0).Key)
	assert.Equal(t, app.Key, l.awaitUp("app", 0, 0).Key)
}

func (l *lab) bootsWithGuard(m Member) bool {
	script, _ := os.ReadFile(l.pathOf(m, "per-boot/phonehome-"+m.Key.Token()))
	return strings.Contains(string(script), "guarded=1") && strings.HasSuffix(string(script), "# end of the next boot\n")
}
