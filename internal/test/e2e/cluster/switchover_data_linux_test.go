//go:build proof

// This file tests that the scripts of "provisiond init postgres" keep the data as it is when the next machine differs, and
// when the database has something that a physical copy lacks. The test plays the service.

package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// One name in ten begins with an emoji of Unicode 16, which ICU 75 and ICU 78 put in different places.
const (
	names       = `select case when n % 10 = 0 then U&'\+01FAE9' else '' end || md5(n::text) as name from generate_series(1, 5000) n`
	createUsers = `create table users (name text collate "en-US-x-icu" primary key); insert into users ` + names
	missedUsers = `set enable_seqscan = off; select count(*) from (` + names + `) a where (select count(*) from users where users.name = a.name) = 0`
)

var twoBuilds = []string{"postgres-with-old-icu", "postgres-with-new-icu", "psql"}

// The data moves to the other build in all four ways: by a hand-over, by a backup, by the loss of the primary, and by the
// loss of a successor whose new indexes the old primary has replayed.
func TestPostgreSQLRebuildsItsIndexesForAnotherSortOrder(t *testing.T) {
	long(t, twoBuilds, func(l *lab) {
		first, second := l.newPair()
		first.useBuild("old")
		second.useBuild("new")
		first.found()
		first.mustQuery(createUsers)
		require.NoError(l, first.backUp())
		second.follow(first)
		require.NotEqual(l, "0", second.mustQuery(missedUsers), "the two builds sort alike")
		second.requireClosed()

		first.mustQuery(`create table parts (name text collate "en-US-x-icu") partition by range (name)`)
		first.awaitRefusal("the partition key of public.parts")
		first.mustQuery("drop table parts")
		first.succeed("leave")
		second.requireAllUsers()

		second.mustQuery("insert into numbers values (2)")
		await(l.T, "the old primary has replayed the new indexes", func() error { return unless(first.rows() == "1,2", "it has not") })
		first.takeOverFrom(second)
		first.requireAllUsers()

		third := l.newMember(1, 3)
		third.useBuild("new")
		third.follow(first)
		third.takeOverFrom(first)
		third.requireAllUsers()

		fourth := l.newMember(0, 4)
		fourth.useBuild("new")
		setList(fourth)
		fourth.supply("backup.tar")
		fourth.start()
		fourth.succeed("check")
		fourth.requireAllUsers()
	})
}

func TestPostgreSQLRebuildsOnlyTheIndexesThatALibraryCanAffect(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.newPair()
		heir.fake("ldd", "echo ldd 99.1")
		old.found()
		const database = `it's "odd" host=x`
		old.mustQuery(`create database "it's ""odd"" host=x"`)
		old.mustQueryIn(database, `create table t (n int, plain text, icu text collate "en-US-x-icu", doc jsonb);
			create index of_number on t (n); create index of_plain on t (plain);
			create index of_icu on t (icu); create index of_lower on t (lower(plain)); create index of_doc on t (doc)`)
		old.mustQuery(`alter database "it's ""odd"" host=x" set default_transaction_read_only = on`)
		heir.follow(old)
		heir.requireClosed()

		old.succeed("leave")
		require.NoError(l, heir.connectAsApp())
		require.Equal(l, "of_doc,of_icu,of_lower", heir.mustQueryIn(database,
			"select string_agg(relname, ',' order by relname) from pg_class where relname like 'of%' and relfilenode <> oid"))
	})
}

func TestPostgreSQLDoesNotHandOverToAMachineThatLacksALocale(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.newPair()
		run(l.T, "mkdir", path("locales"))
		for _, name := range []string{"C.utf8", "xx_XX.utf8"} {
			run(l.T, "cp", "-r", "/usr/lib/locale/C.utf8", path("locales", name))
		}
		old.variables = []string{"LOCPATH=" + path("locales")}
		old.found()
		heir.follow(old)

		old.mustQuery("create database other template template0 locale 'xx_XX.utf8'")
		old.awaitRefusal("database locale is incompatible")
		old.mustQuery("drop database other")

		old.mustQueryIn("app", "create collation local (locale = 'xx_XX.utf8'); create table t (name text collate local)")
		old.awaitRefusal(`could not create locale "xx_XX.utf8"`)
		old.mustQueryIn("app", "drop table t")

		// PostgreSQL's own records count too, although both machines have the same libraries.
		old.mustQuery(createUsers + "; update pg_collation set collversion = '1' where collname = 'en-US-x-icu'")
		old.awaitRefusal("REFRESH VERSION")
		old.mustQuery(`alter collation "en-US-x-icu" refresh version`)
		old.succeed("leave")
	})
}

func TestPostgreSQLTakesNoDataFromAnotherArchitecture(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.newPair()
		heir.fake("uname", "echo other64")
		old.found()
		setList(old, heir)
		require.ErrorContains(l, heir.run("start"), "this machine is other64")

		require.NoError(l, old.backUp())
		setList(heir)
		heir.supply("backup.tar")
		require.ErrorContains(l, heir.run("start"), "this machine is other64")
		require.NoDirExists(l, filepath.Join(heir.home, "data"))
	})
}

func TestPostgreSQLDoesNotHandOverWhatACopyLacks(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.newPair()
		l.editFile("postgres/postgresql.conf", "wal_keep_size", "wal_level = logical\nwal_keep_size")
		old.found()
		heir.follow(old)

		old.mustQuery("select pg_create_logical_replication_slot('changes', 'pgoutput')")
		old.awaitRefusal("the replication slots changes")
		old.mustQuery("select pg_drop_replication_slot('changes')")

		old.mustQueryIn("app", "create unlogged table sessions as select 1 as id")
		old.awaitRefusal("the unlogged public.sessions in the database app")
		old.mustQueryIn("app", "delete from sessions")

		// A row arrives after the last look, just before the shutdown.
		old.fake("pg_ctl", fmt.Sprintf(`psql -Xq -h %s -U postgres app -c 'insert into sessions values (2)' && rm "$0" && exec pg_ctl "$@"`, old.host))
		old.awaitRefusal("has lifted the fence")
		require.Equal(l, "2", old.mustQueryIn("app", "select id from sessions"))
		heir.requireStandby()

		old.mustQuery("select pg_create_logical_replication_slot('changes', 'pgoutput')")
		old.variables = []string{"MAY_LOSE=unlogged,slots"} // as in a deploy, the command of a member that leaves does not get it
		old.succeed("leave")
		heir.awaitRole("primary")
	})
}

func TestPostgreSQLMovesToAMachineWithLowerLimits(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, heir := l.newPair()
		program, err := exec.LookPath("postgres")
		require.NoError(l, err)
		require.NoError(l, os.Symlink(program, filepath.Join(heir.bin, "postgres"))) // the scripts have to find the other programs
		heir.variables = []string{"PATH=" + heir.bin + ":/usr/bin:/bin"}
		old.found()
		l.editFile("postgres/postgresql.conf", "wal_keep_size", "max_connections = 50\nmax_locks_per_transaction = 32\nwal_keep_size")
		heir.follow(old)
		old.succeed("leave")
		require.Equal(l, "50", heir.mustQuery("show max_connections"))
		require.Equal(l, "1", heir.rows())
	})
}

func TestOnlyACompleteBackupOfPostgreSQLIsKeptOrRestored(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		old, next := l.newPair()
		old.found()
		require.NoError(l, old.backUp())
		sum := run(l.T, "cksum", path("backup.tar"))
		old.crash()
		require.Error(l, old.backUp())
		require.Equal(l, sum, run(l.T, "cksum", path("backup.tar")))

		run(l.T, "cp", path("backup.tar"), path("cut.tar"))
		run(l.T, "tar", "--delete", "--wildcards", "-f", path("cut.tar"), "pg_wal/0*")
		setList(next)
		next.supply("cut.tar")
		next.start()
		await(l.T, "the backup is refused", func() error {
			return unless(strings.Contains(read(l.T, next.home+".log"), "damaged or incomplete"), "it is not")
		})
		next.supply("backup.tar")
		next.succeed("check")
		require.Equal(l, "1", next.rows())
	})
}

// Meanwhile another process has got the number of the server, and a newer major version has been installed.
func TestPostgreSQLStartsAgainAfterAPowerCut(t *testing.T) {
	isolated(t, postgresPrograms, func(l *lab) {
		m, _ := l.newPair()
		m.variables = []string{"PATH=/usr/bin:/bin"}
		m.found()
		require.Equal(l, "émile|t", m.mustQueryIn("app", `select lower('ÉMILE'), 'MÜLLER' ilike 'müller'`))
		file := filepath.Join(m.home, "data", "postmaster.pid")
		_, rest, _ := strings.Cut(read(l.T, file), "\n")
		m.crash()

		stranger := m.launch("-c", "exec sleep 1d")
		require.NoError(l, os.WriteFile(file, fmt.Appendf(nil, "%d\n%s", stranger.Process.Pid, rest), 0o644))
		run(l.T, "mkdir", "-p", path("versions", "99", "bin"))
		run(l.T, "ln", "-s", "/bin/false", path("versions", "99", "bin", "postgres"))
		run(l.T, "mount", "-t", "overlay", "-o", "lowerdir="+path("versions")+":/usr/lib/postgresql", "none", "/usr/lib/postgresql")
		m.start()
		m.succeed("check")
	})
}

// useBuild gives the machine the PostgreSQL with the "old" or the "new" ICU.
func (m *scripted) useBuild(age string) {
	link, err := exec.LookPath("postgres-with-" + age + "-icu")
	require.NoError(m.l, err)
	program, err := filepath.EvalSymlinks(link)
	require.NoError(m.l, err)
	m.bin = filepath.Dir(program)
}

// fake gives the machine its own version of a program.
func (m *scripted) fake(program, script string) {
	require.NoError(m.l, os.WriteFile(filepath.Join(m.bin, program), []byte("#!/bin/sh\n"+script+"\n"), 0o755))
}

// takeOverFrom returns once the machine is healthy without its upstream, which is destroyed.
func (m *scripted) takeOverFrom(upstream *scripted) {
	m.l.Helper()
	upstream.crash()
	setList(m)
	m.succeed("change")
	m.succeed("check")
}

// awaitRefusal repeats the leave command until it fails for a reason. It must never succeed.
func (m *scripted) awaitRefusal(reason string) {
	m.l.Helper()
	await(m.l.T, "the hand-over is refused with "+reason, func() error {
		err := m.run("leave")
		require.Error(m.l, err, "the database was handed over")
		return unless(strings.Contains(err.Error(), reason), "%v", err)
	})
	m.awaitRole("primary")
}

func (m *scripted) mustQueryIn(database, sql string) string {
	m.l.Helper()
	return run(m.l.T, "env", "PGDATABASE="+database, "PGPASSWORD="+m.l.password("postgres"), "PGCLIENTENCODING=UTF8",
		"psql", "-XAtqw", "-U", "postgres", "-h", m.host, "-c", sql)
}

func (m *scripted) connectAsApp() error {
	if out, err := m.shell("-c", `PGPASSWORD=$APP_PASSWORD psql -Xw -h "$SWACTOR_HOST" -U app -c select`).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

func (m *scripted) requireClosed() {
	m.l.Helper()
	require.ErrorContains(m.l, m.connectAsApp(), "no pg_hba.conf entry")
}

// requireAllUsers fails if the index misses a row, or if PostgreSQL warns of the version of a collation.
func (m *scripted) requireAllUsers() {
	m.l.Helper()
	require.Equal(m.l, "0", m.mustQuery(missedUsers))
	require.NoError(m.l, m.connectAsApp())
}
