//go:build proof

// This file tests a quorum of one with PostgreSQL, without switchover. Its script is in testdata/single.

package cluster

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// single is the database of [lab.singleGroup].
var single = database{
	name: "a single PostgreSQL", server: "postgres",
	writers: "db-", readers: "db-",
	write: postgres.write, read: postgres.read,
}

func TestASinglePostgreSQLSurvivesAPowerCut(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		l.measurePowerCut(single, l.beginSingle(), longerThanTolerance)
	})
}

func TestASinglePostgreSQLComesBackWithoutTheService(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		members := l.beginSingle()
		l.measureReturnWithoutService(single, members)
		l.measureReboots(single, members)
		l.measureReturn(single, members, "a reboot while the service runs", func() { l.reboot(members[0], members) })
	})
}

// This follows the steps of docs/members.md.
func TestASinglePostgreSQLMovesToANewImage(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		old := l.beginSingle()[0]
		var tried machine
		l.measure(single, trial{name: "a single PostgreSQL, a new image", newMachines: 3, act: func() {
			tried = l.tryImage(old, "v2")
			l.client.stopDuring(func() {
				l.saveBackup(old)
				l.change(l.singleGroup("v2"))
				l.requireOnlyForceTakes(old)
				l.do("drain", "-force", old.slot)
				l.settle(1, old)
			})
		}})
		require.Equal(l, "v2\n", read(l.T, path("disk-"+l.settle(1)[0].id, "image")))
		l.requireFounders(old, tried)
	})
}

// tryImage lets a second group with the image restore a backup, and removes that group. It returns its founder.
func (l *lab) tryImage(db machine, image string) machine {
	l.Helper()
	second := strings.Replace(l.singleGroup(image), "  db:", "  second:", 1)
	l.saveBackup(db)
	l.change(l.singleGroup("v1") + second)
	founder := l.settle(2)[1]
	l.do("drain", "-force", "second-0")
	restored, err := single.read(l.Context(), l.settle(2, founder)[1].host())
	require.NoError(l, err)
	require.NotEmpty(l, restored)

	l.change(l.singleGroup("v1") + replace(l.T, second, "count: 1", "count: 0"))
	l.do("erase", "-yes", "second")
	l.settle(1)
	l.change(l.singleGroup("v1"))
	return founder
}

// saveBackup writes the file that testdata/single/start.sh restores.
func (l *lab) saveBackup(m machine) {
	l.Helper()
	run(l.T, "sh", "-c", `umask 022; pg_basebackup -h "$0" -U postgres -c fast -Ft -X fetch -D - >"$1"`, m.host(), path("backup"))
}

// requireOnlyForceTakes checks that an outdated database serves on, and that the status names the way to end that.
func (l *lab) requireOnlyForceTakes(m machine) {
	l.Helper()
	time.Sleep(longerThanATurn)
	refusal, err := l.try("drain", m.slot)
	require.Error(l, err)
	require.Contains(l, refusal, "drain -force")
	require.NoError(l, l.statusHas("provisiond drain -force"))
	require.True(l, m.isBilled())
	_, err = single.read(l.Context(), m.host())
	require.NoError(l, err)
}

// singleGroup returns the group of a single database. Its tolerance is short, because the machine has to stay even after it.
func (l *lab) singleGroup(image string) string {
	if len(glob(l.T, path("postgres"))) == 0 {
		require.NoError(l, os.CopyFS(path("postgres"), os.DirFS("testdata/single")))
		l.editFile("postgres/start.sh", "/var/tmp/db-backup.tar", path("backup"))
	}
	return fmt.Sprintf(`  db:
    count: 1
    shape: {image: %s}
    health: {toleranceSeconds: 3m}
    env: {PHONEHOME_USER: postgres}
    membership: quorum
    files: postgres
    command: counted sh "$SWACTOR_FILES/start.sh"
    healthCommand: pg_isready -h "$SWACTOR_HOST"
`, image)
}

func (l *lab) beginSingle() []machine {
	l.Helper()
	members := l.begin(l.singleGroup("v1"), 1)
	_, err := query(l.Context(), members[0].host(), "create table numbers (n int)")
	require.NoError(l, err)
	return members
}
