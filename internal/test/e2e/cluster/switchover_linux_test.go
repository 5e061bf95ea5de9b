//go:build proof

// This file runs what "provisiond init postgres" writes, on local machines and without root, and moves its database.

package cluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// nobody is the user and the group that run the example, because PostgreSQL refuses to run as root.
const nobody = 65534

var measures = flag.Bool("measure", false, "also run the tests that only measure")

// The short form changes the image and the type with one reload, because each switchover takes more than a minute.
func TestPostgreSQLSwitchesOverWithoutLosingAWrite(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		s := l.beginSwitchovers()
		l.edit("image: v1", "image: v2")
		moves := 2
		if !testing.Short() {
			s.move(func() { l.do("reload") })
			moves++
		}
		l.edit("instanceType: small", "instanceType: large")
		s.move(func() { l.do("reload") })
		s.move(func() {
			l.do("drain", s.slot())
			s.killServiceInHandOver()
		})
		s.judge(moves)
	})
}

// First the heir is destroyed in the middle of a hand-over, and then the old primary in the next one.
func TestPostgreSQLSurvivesTheLossOfEitherMachineInAHandOver(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		s := l.beginSwitchovers()
		l.do("drain", "db-0")
		lost := s.stallHandOver()
		l.do("drain", "-force", "db-1")
		s.awaitWrites()
		await(l.T, "the heir has left the list", func() error { return unless(successorOf(s.primary) != lost, "it has not") })
		s.move(func() {
			s.stallHandOver()
			l.do("drain", "-force", "db-0")
		})
		s.judge(1)
	})
}

// The backup knows only the old primary, which is gone. Both clients write throughout.
func TestPostgreSQLOutlastsARestoreFromBeforeItsSwitchover(t *testing.T) {
	long(t, postgresPrograms, func(l *lab) {
		s := l.beginSwitchovers()
		l.do("backup", path("monday"))
		l.edit("image: v1", "image: v2")
		s.move(func() { l.do("reload") })
		primary, machines := s.primary, localMachines("db-")

		l.killService()
		l.restoreStore()
		l.startService()
		await(l.T, "the service has paused by itself", func() error { return l.statusHas("The cluster is paused, because") })
		s.awaitWrites()
		l.do("resume")
		require.Equal(l, primary, s.awaitSettled(""))
		s.awaitWrites()
		require.Equal(l, machines, localMachines("db-"))
		s.judge(1)
	})
}

// make bench ONLY=switchover runs this. The pause of the app includes its restart with the new address.
func TestMeasureThePauseOfASwitchover(t *testing.T) {
	if !*measures && os.Getenv("ISOLATED_TEST") == "" {
		t.Skip("make bench ONLY=switchover runs this test")
	}
	isolated(t, postgresPrograms, func(l *lab) {
		const moves = 5
		s := l.beginSwitchovers()
		var ofServer, ofApp []time.Duration
		for i := range moves {
			// Machines report every 5 seconds, so the pause depends on when in that cycle a machine was rented.
			time.Sleep(time.Duration(i+1) * time.Second)
			began := time.Now()
			s.move(func() { l.do("drain", s.slot()) })
			ofServer = append(ofServer, s.longestGap("probe", began))
			ofApp = append(ofApp, s.longestGap("seen", began))
		}
		s.judge(moves)
		verify.Note(l, "switchover: pauses in which no server took a write", ofServer)
		verify.Note(l, "switchover: pauses between two writes of the app", ofApp)
	})
}

// switchovers is a running example. Two clients write to it: the example's own app, which gets its address from the
// service, and a probe for each server that has ever been seen, which tries to write all the time.
type switchovers struct {
	*lab
	primary string // its address
	ctx     context.Context
	stop    context.CancelFunc
	probes  sync.WaitGroup

	mu           sync.Mutex
	acknowledged []probeWrite
}

// probeWrite is a row of the table probe. All servers have the clock of this computer.
type probeWrite struct {
	host string
	at   time.Time
}

func (l *lab) beginSwitchovers() *switchovers {
	l.Helper()
	user := strconv.Itoa(nobody)
	run(l.T, "chown", user, path())
	run(l.T, "install", os.Getenv("PROVISIOND"), path("bin", "provisiond"))
	wrapper := fmt.Sprintf("#!/bin/sh\ncd \"$DIR\"\nexec setpriv --reuid %s --regid %[1]s --clear-groups provisiond \"$@\"\n", user)
	require.NoError(l, os.WriteFile(path("bin", "provisiond-as-nobody"), []byte(wrapper), 0o755))
	l.Setenv("PROVISIOND", path("bin", "provisiond-as-nobody"))
	l.do("init", "postgres")
	l.Cleanup(l.showLocalLogs)
	l.startService()

	s := &switchovers{lab: l}
	s.ctx, s.stop = context.WithCancel(l.Context())
	s.primary = s.awaitSettled("")
	require.NoError(l, s.asApp(s.primary, func(conn *pgx.Conn) error {
		_, err := conn.Exec(s.ctx, "create table probe (at timestamptz)")
		return err
	}))
	s.probe(s.primary)
	s.awaitWrites()
	return s
}

// move calls act, which has to begin a switchover, and waits until the old machine is gone and both clients write again.
func (s *switchovers) move(act func()) {
	s.Helper()
	old := s.primary
	successor := make(chan string, 1)
	s.probes.Go(func() {
		for ; s.ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			if host := successorOf(old); host != "" {
				s.probe(host)
				successor <- host
				return
			}
		}
	})
	act()
	s.primary = s.awaitSettled(old)
	require.Equal(s, <-successor, s.primary, "the first successor was dropped")
	s.awaitWrites()
}

// stallHandOver keeps the successor from replaying, and returns its address once the old primary is fenced. The hand-over
// then stands still while no server takes writes.
func (s *switchovers) stallHandOver() (successor string) {
	s.Helper()
	await(s.T, "the successor streams", func() error {
		if successor = successorOf(s.primary); successor == "" {
			return errors.New("there is none")
		}
		isLive, err := s.queryAsAdmin(successor, "select pg_last_xact_replay_timestamp() > pg_postmaster_start_time()")
		return unless(isLive == "t", "it has no write from after its start (%v)", err)
	})
	// On a slow computer, the test may come so late that the successor has been promoted.
	_, err := s.queryAsAdmin(successor, "select case when pg_is_in_recovery() then pg_wal_replay_pause() end")
	require.NoError(s, err)
	s.awaitRole(s.primary, "standby")
	return successor
}

// killServiceInHandOver lets the scripts finish a hand-over without the service.
func (s *switchovers) killServiceInHandOver() {
	s.Helper()
	successor := s.stallHandOver()
	s.killService()
	_, err := s.queryAsAdmin(successor, "select case when pg_is_in_recovery() then pg_wal_replay_resume() end")
	require.NoError(s, err)
	s.awaitRole(successor, "primary")
	s.startService()
}

// localMachines returns the directories of the local machines whose slot begins with the prefix.
func localMachines(prefix string) []string {
	dirs, _ := filepath.Glob(path("provisiond.state", "machines", "*", "*-"+prefix+"*")) // the pattern is valid
	return dirs
}

// successorOf returns the address of a machine that is younger than the one with this address, or "". It reads the lists
// of the machines, because the service shows only the members that are up.
func successorOf(host string) string {
	for _, dir := range localMachines("db-") {
		list, _ := os.ReadFile(filepath.Join(dir, "home", "members")) // a machine may have none yet, or be gone
		attempts := map[string]int{}
		for line := range strings.Lines(string(list)) {
			var group, address string
			var index, attempt int
			if _, err := fmt.Sscan(line, &group, &index, &attempt, &address); err == nil {
				attempts[address] = attempt
			}
		}
		for address, attempt := range attempts {
			if own, isListed := attempts[host]; isListed && attempt > own {
				return address
			}
		}
	}
	return ""
}

// upAt returns the addresses of the database that the service gives to clients, by their slots.
func (s *switchovers) upAt() map[string]string {
	s.Helper()
	var entries []struct {
		Targets [1]string
		Labels  struct{ Slot string }
	}
	require.NoError(s, getFromService("members.json?group=db", &entries))
	hosts := map[string]string{}
	for _, e := range entries {
		hosts[e.Labels.Slot] = e.Targets[0]
	}
	require.LessOrEqual(s, len(hosts), 1, "clients get several addresses: %v", hosts)
	return hosts
}

func (s *switchovers) slot() (slot string) {
	s.Helper()
	await(s.T, "the database is up", func() error {
		for slot = range s.upAt() {
			return nil
		}
		return errors.New("it is not")
	})
	return slot
}

// awaitSettled waits until the run has converged with one machine of the database, whose address is not the old one.
func (s *switchovers) awaitSettled(old string) (host string) {
	s.Helper()
	await(s.T, "the database has settled on a new machine", func() error {
		up, billed := s.upAt(), localMachines("db-")
		for _, host = range up {
			if host == old || len(billed) != 1 {
				break
			}
			var page struct{ Status struct{ Converged bool } }
			require.NoError(s, getFromService("status.json", &page))
			return unless(page.Status.Converged, "the run has not converged")
		}
		return fmt.Errorf("these are up: %v, and these exist: %v", up, billed)
	})
	return host
}

func (s *switchovers) asApp(host string, use func(*pgx.Conn) error) error {
	password, err := os.ReadFile(path("app.password"))
	if err != nil {
		return err
	}
	conn, err := pgx.Connect(s.ctx, fmt.Sprintf("host=%s user=app dbname=app sslmode=disable password=%s", host, password))
	if err != nil {
		return err
	}
	return errors.Join(use(conn), conn.Close(s.ctx))
}

// probe writes to a server whenever that lets it, for the rest of the test. A refusal is expected, and only costs a row.
func (s *switchovers) probe(host string) {
	const interval = 50 * time.Millisecond
	write := func(conn *pgx.Conn) error {
		for ; !conn.IsClosed() && s.ctx.Err() == nil; time.Sleep(interval) {
			var at time.Time
			if conn.QueryRow(s.ctx, "insert into probe values (clock_timestamp()) returning at").Scan(&at) == nil {
				s.mu.Lock()
				s.acknowledged = append(s.acknowledged, probeWrite{host, at})
				s.mu.Unlock()
			}
		}
		return nil
	}
	s.probes.Go(func() {
		for ; s.ctx.Err() == nil; time.Sleep(interval) {
			_ = s.asApp(host, write) // the server may be starting, restarting or gone
		}
	})
}

// awaitWrites waits until the primary has a new row of each client.
func (s *switchovers) awaitWrites() {
	s.Helper()
	since := time.Now()
	for _, table := range []string{"probe", "seen"} {
		await(s.T, "the table "+table+" has a new row", func() error {
			rows, err := s.rowsOf(table)
			return unless(err == nil && len(rows) > 0 && rows[len(rows)-1].After(since), "it has not (%v)", err)
		})
	}
}

// rowsOf returns the times in a table of the primary, in order.
func (s *switchovers) rowsOf(table string) (times []time.Time, err error) {
	err = s.asApp(s.primary, func(conn *pgx.Conn) error {
		return conn.QueryRow(s.ctx, "select array_agg(at order by at) from "+table).Scan(&times)
	})
	return times, err
}

func (s *switchovers) longestGap(table string, since time.Time) (longest time.Duration) {
	s.Helper()
	times, err := s.rowsOf(table)
	require.NoError(s, err)
	for i := 1; i < len(times); i++ {
		if times[i].After(since) {
			longest = max(longest, times[i].Sub(times[i-1]))
		}
	}
	return longest.Round(100 * time.Millisecond)
}

var writeOfApp = regexp.MustCompile(`wrote (.*)\n`)

// judge checks that the last primary has every acknowledged write, and that no server took a write after its successor had.
func (s *switchovers) judge(moves int) {
	s.Helper()
	s.mu.Lock()
	writes := slices.Clone(s.acknowledged)
	s.mu.Unlock()
	slices.SortFunc(writes, func(a, b probeWrite) int { return a.at.Compare(b.at) })
	acknowledged := map[string][]time.Time{}
	var writers []string
	for _, w := range writes {
		acknowledged["probe"], writers = append(acknowledged["probe"], w.at), append(writers, w.host)
	}
	require.Len(s, slices.Compact(writers), moves+1, "the servers that took writes, in order")

	for _, found := range writeOfApp.FindAllStringSubmatch(s.localLog(localMachines("app-")...), -1) {
		at, err := time.Parse("2006-01-02 15:04:05.999999-07", found[1])
		require.NoError(s, err)
		acknowledged["seen"] = append(acknowledged["seen"], at)
	}
	for _, table := range []string{"probe", "seen"} {
		stored, err := s.rowsOf(table)
		require.NoError(s, err)
		require.NotEmpty(s, acknowledged[table])
		var lost int
		for _, at := range acknowledged[table] {
			if _, found := slices.BinarySearchFunc(stored, at, time.Time.Compare); !found {
				lost++
			}
		}
		verify.Note(s, "switchover: acknowledged writes to the table "+table, len(acknowledged[table]))
		verify.Exactly(s, "switchover: lost writes to the table "+table, lost, 0)
	}
	s.stop()
	s.probes.Wait()
}

func (l *lab) localLog(dirs ...string) (text string) {
	for _, dir := range dirs {
		text += read(l.T, filepath.Join(dir, "home", "log"))
	}
	return text
}

func (l *lab) showLocalLogs() {
	if !l.Failed() {
		return
	}
	for _, dir := range localMachines("-") {
		text := l.localLog(dir)
		l.Logf("the log of %s ends with:\n%s", dir, text[max(0, len(text)-8000):])
	}
}

// password returns what init has written for a user of the database.
func (l *lab) password(user string) string {
	return strings.TrimSpace(read(l.T, path(user+".password")))
}

func (l *lab) queryAsAdmin(host, sql string) (string, error) {
	cmd := exec.Command("psql", "-XAtqw", "-U", "postgres", "-h", host, "-c", sql)
	cmd.Env = append(os.Environ(), "PGPASSWORD="+l.password("postgres"))
	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return strings.TrimSpace(string(out)), nil
}

// awaitRole waits until the server at an address is a "primary" or a "standby".
func (l *lab) awaitRole(host, role string) {
	l.Helper()
	await(l.T, host+" is a "+role, func() error {
		is, err := l.queryAsAdmin(host, "select case when pg_is_in_recovery() then 'standby' else 'primary' end")
		return unless(is == role, "it is %q (%v)", is, err)
	})
}
