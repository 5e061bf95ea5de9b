//go:build proof

// This file tests the scripts of "provisiond init postgres" against the contract in docs/switchover.md. The test plays the
// service: it writes the lists and runs the commands. So it reaches in seconds what would take a real service minutes.

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAHandOverOfPostgreSQLResumesAfterCrashes(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.beginPair()
		heir.succeed("leave") // a standby has nothing to hand over
		require.Equal(l, "0", old.mustQuery("select count(*) from pg_replication_slots where not temporary"))
		out, err := exec.Command("psql", "-Xw", "-h", old.host, "-U", "postgres", "-c", "select").CombinedOutput()
		require.Error(l, err)
		require.Contains(l, string(out), "no password supplied")

		old.interruptHandOver(heir)
		old.crash()
		heir.crash()
		old.start()
		old.awaitRole("standby")
		require.Error(l, old.run("check"))

		heir.start()
		old.succeed("leave")
		require.Equal(l, "1,2", heir.rows())
		old.succeed("leave") // a repetition has to succeed

		old.crash()
		heir.crash()
		heir.start()
		heir.awaitRole("primary")
		heir.succeed("check")
	})
}

func TestAnOldPostgreSQLTakesOverAgainOnlyIfItsHeirIsGone(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.beginPair()
		old.interruptHandOver(heir)

		setList(old) // as after a restore of a store that did not know the heir
		old.succeed("change")
		old.requireStandby()

		heir.crash()
		setList(old, heir)
		old.succeed("change")
		old.requireStandby()
		require.NoError(l, os.Truncate(filepath.Join(old.home, "members"), 0))
		require.Error(l, old.run("change"))
		old.requireStandby()

		setList(old, l.newMember(1, 3))
		old.succeed("change")
		old.awaitRole("primary")
		require.Equal(l, "1,2", old.rows())
	})
}

func TestPostgreSQLDoesNotHandOverToAPrimaryThatLacksWrites(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.beginPair()
		old.interruptHandOver(heir)
		// A person cuts the heir off and promotes it, and then lets the old server take one more write.
		old.crash()
		heir.mustQuery("select pg_promote()")
		signal := filepath.Join(old.home, "data", "standby.signal")
		require.NoError(l, os.Rename(signal, signal+".aside"))
		old.start()
		old.awaitRole("primary")
		old.mustQuery("insert into numbers values (3)")
		require.ErrorContains(l, old.run("leave"), "does not keep up")

		old.crash()
		require.NoError(l, os.Rename(signal+".aside", signal))
		old.start()
		old.awaitRole("standby")
		require.ErrorContains(l, old.run("leave"), "is a primary that has every write")
	})
}

func TestOnlyACompleteCopyOfPostgreSQLIsPromoted(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		first, second := l.beginPair()
		first.crash()
		require.Error(l, second.run("check"), "a standby is healthy without its primary")
		require.Error(l, second.run("leave"), "a standby gives the last copy up")
		setList(second)
		second.succeed("change")
		second.awaitRole("primary")

		require.NoError(l, second.backUp())
		second.mustQuery("insert into numbers values (2)")

		program, err := exec.LookPath("pg_basebackup")
		require.NoError(l, err)
		require.NoError(l, os.WriteFile(path("bin", "pg_basebackup"), []byte("#!/bin/sh\nexec "+program+" --max-rate 32k \"$@\"\n"), 0o755))
		third := l.newMember(0, 3)
		setList(second, third)
		third.start()
		await(l.T, "the copy has begun", func() error {
			_, err := os.Stat(filepath.Join(third.home, "data.new", "backup_label"))
			return err
		})
		second.crash()
		setList(third)
		third.succeed("change")
		require.Error(l, third.run("check"))
		require.NoDirExists(l, filepath.Join(third.home, "data"))

		third.supply("backup.tar")
		third.awaitRole("primary")
		require.Equal(l, "1", third.rows())
	})
}

func TestTheScriptsOfPostgreSQLRefuseSeveralFounders(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		l.do("init", "postgres")
		founder := l.newMember(0, 1)
		founder.isFounder = true
		setList(founder, l.newMember(1, 2))
		require.ErrorContains(l, founder.run("start"), "are for a count of 1")
		require.NoDirExists(l, filepath.Join(founder.home, "data"))
	})
}

// scripted is a machine on which the test itself runs the scripts.
type scripted struct {
	l              *lab
	index, attempt int
	host, home     string
	isFounder      bool
	bin            string    // a directory that comes first in its PATH
	variables      []string  // further ones
	command        *exec.Cmd // nil until it has been started
}

func (l *lab) newMember(index, attempt int) *scripted {
	m := &scripted{l: l, index: index, attempt: attempt, host: fmt.Sprint("127.0.1.", attempt), home: path(fmt.Sprint("member-", attempt))}
	m.bin = filepath.Join(m.home, "bin")
	run(l.T, "install", "-d", "-o", strconv.Itoa(nobody), m.home, m.bin)
	return m
}

// beginPair returns a primary and its healthy successor. Both have a table with the number 1.
func (l *lab) beginPair() (primary, successor *scripted) {
	l.Helper()
	primary, successor = l.newPair()
	primary.found()
	successor.follow(primary)
	return primary, successor
}

// newPair writes the example, and returns two machines that have yet to start.
func (l *lab) newPair() (first, second *scripted) {
	l.Helper()
	l.do("init", "postgres")
	return l.newMember(0, 1), l.newMember(1, 2)
}

// found creates the database, and a table with the number 1.
func (m *scripted) found() {
	m.l.Helper()
	setList(m)
	m.isFounder = true
	m.start()
	m.awaitRole("primary")
	m.isFounder = false
	m.mustQuery("create table numbers as select 1 as n")
}

// follow returns once the machine is a healthy successor.
func (m *scripted) follow(primary *scripted) {
	m.l.Helper()
	setList(primary, m)
	m.start()
	m.succeed("check")
}

// backUp runs the command from the comment of the example.
func (m *scripted) backUp() error {
	_, command, _ := strings.Cut(read(m.l.T, path("provisiond.yaml")), "#   (umask")
	command, _, _ = strings.Cut(command, "\n")
	command = `cd "$DIR"; PATH=` + m.bin + `:$PATH; (umask` + replace(m.l.T, command, "ADDRESS", m.host)
	if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// supply moves a backup to where the machine waits for one.
func (m *scripted) supply(backup string) {
	run(m.l.T, "chown", strconv.Itoa(nobody), path(backup))
	require.NoError(m.l, os.Rename(path(backup), filepath.Join(m.home, "backup.tar")))
}

// setList gives each of the machines a list with all of them.
func setList(members ...*scripted) {
	list := "app 0 99 127.0.1.99 up\n"
	for _, m := range members {
		state := "up"
		if m.command == nil {
			state = "starting"
		}
		list += fmt.Sprintln("db", m.index, m.attempt, m.host, state)
	}
	for _, m := range members {
		file := filepath.Join(m.home, "members")
		require.NoError(m.l, os.WriteFile(file+".new", []byte(list), 0o644))
		require.NoError(m.l, os.Rename(file+".new", file))
	}
}

func (m *scripted) environment() []string {
	founding := "0"
	if m.isFounder {
		founding = "1"
	}
	return append([]string{
		"PATH=" + m.bin + ":" + os.Getenv("PATH"), "PHONEHOME=" + m.home, "SWACTOR_FILES=" + path("postgres"), "SWACTOR_HOST=" + m.host,
		fmt.Sprint("SWACTOR_NODE=db-", m.index), fmt.Sprint("SWACTOR_INDEX=", m.index), "SWACTOR_FOUNDING=" + founding,
		"PGPASSWORD=" + m.l.password("postgres"), `APP_PASSWORD=it's a \ password`,
	}, m.variables...)
}

// shell returns a command that runs sh as the service would.
func (m *scripted) shell(arguments ...string) *exec.Cmd {
	cmd := exec.Command("sh", arguments...)
	cmd.Dir, cmd.Env = m.home, m.environment()
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	return cmd
}

func (m *scripted) run(script string) error {
	if out, err := m.shell(path("postgres", script+".sh")).CombinedOutput(); err != nil {
		return fmt.Errorf("%s.sh: %w: %s", script, err, out)
	}
	return nil
}

// succeed repeats a script until it succeeds, as the service does.
func (m *scripted) succeed(script string) {
	m.l.Helper()
	await(m.l.T, script+".sh has succeeded on "+m.host, func() error { return m.run(script) })
}

// launch starts a shell in a process group of its own, with its output in a log.
func (m *scripted) launch(arguments ...string) *exec.Cmd {
	log, err := os.OpenFile(m.home+".log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(m.l, err)
	defer log.Close()
	cmd := m.shell(arguments...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr.Setpgid = log, log, true
	require.NoError(m.l, cmd.Start())
	return cmd
}

func (m *scripted) start() { m.command = m.launch(path("postgres", "start.sh")) }

// crash ends the command, and the server without a checkpoint.
func (m *scripted) crash() {
	require.NoError(m.l, m.command.Process.Kill())
	require.EqualError(m.l, m.command.Wait(), "signal: killed")
	run(m.l.T, "setpriv", "--reuid", strconv.Itoa(nobody), "pg_ctl", "stop", "--mode", "immediate", "--timeout", "1200", "-D", filepath.Join(m.home, "data"))
}

// interruptHandOver inserts the number 2, which the heir does not replay. It kills the leave command once that has stopped the writes.
func (m *scripted) interruptHandOver(heir *scripted) {
	heir.mustQuery("select pg_wal_replay_pause()")
	m.mustQuery("insert into numbers values (2)")
	leave := m.launch("-c", `until sh "$SWACTOR_FILES/leave.sh"; do sleep 1; done`)
	m.awaitRole("standby")
	require.NoError(m.l, syscall.Kill(-leave.Process.Pid, syscall.SIGKILL))
	require.EqualError(m.l, leave.Wait(), "signal: killed")
	heir.requireStandby()
}

func (m *scripted) query(sql string) (string, error) { return m.l.queryAsAdmin(m.host, sql) }

func (m *scripted) mustQuery(sql string) string {
	m.l.Helper()
	answer, err := m.query(sql)
	require.NoError(m.l, err)
	return answer
}

func (m *scripted) rows() string {
	m.l.Helper()
	return m.mustQuery("select string_agg(n::text, ',' order by n) from numbers")
}

func (m *scripted) awaitRole(role string) {
	m.l.Helper()
	m.l.awaitRole(m.host, role)
}

func (m *scripted) requireStandby() {
	m.l.Helper()
	require.Equal(m.l, "t", m.mustQuery("select pg_is_in_recovery()"), "%s has been promoted", m.host)
}
