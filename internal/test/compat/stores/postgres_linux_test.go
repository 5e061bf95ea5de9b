package stores

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning/contrib/pgstore"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

type postgresDump struct {
	SQL     string // with the definitions of the tables
	Records records
}

func TestPostgres(t *testing.T) {
	t.Parallel()
	server := startPostgres(t)
	record := func(t *testing.T) postgresDump {
		database := server.createDatabase(t)
		store := server.openStore(t, database)
		written := fill(t, store)
		fixture.Must(t, store.Close())
		dump := server.run(t, "", "pg_dump", "--no-owner", "--no-privileges", "-d", server.address(database))
		return postgresDump{portable(dump), written}
	}
	fixture.Each(t, "postgres.json.gz", record, func(t *testing.T, kept postgresDump) {
		database := server.createDatabase(t)
		server.execute(t, database, kept.SQL)
		store := server.openStore(t, database)
		expectUsable(t, store, kept.Records)
		fixture.Must(t, store.Close())
	})
}

// portable removes the lines of a dump that depend on the version of PostgreSQL.
func portable(dump string) string {
	var kept strings.Builder
	for line := range strings.Lines(dump) {
		switch first, _, _ := strings.Cut(line, " "); first {
		case "SET", "--", `\restrict`, `\unrestrict`:
		default:
			kept.WriteString(line)
		}
	}
	return kept.String()
}

// A postgres is a server that listens only on a socket in its directory.
type postgres struct {
	dir       string
	account   *syscall.Credential // nil for that of the test
	databases int
}

func startPostgres(t *testing.T) *postgres {
	dir, err := os.MkdirTemp("", "postgres") // another account cannot enter t.TempDir
	fixture.Must(t, err)
	t.Cleanup(func() { fixture.Must(t, os.RemoveAll(dir)) })
	s := &postgres{dir: dir}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		s.account = nobody(t)
		fixture.Must(t, os.Chown(dir, int(s.account.Uid), int(s.account.Gid)))
	}
	s.run(t, "", "initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
	server := s.command(t, "postgres", "-D", "data", "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off")
	fixture.Must(t, server.Start())
	t.Cleanup(func() { fixture.Must(t, errors.Join(server.Process.Signal(syscall.SIGINT), server.Wait())) })
	eventually(t, "PostgreSQL is ready", func() bool { return s.command(t, "pg_isready", "-d", s.address("postgres")).Run() == nil })
	return s
}

func nobody(t *testing.T) *syscall.Credential {
	account, err := user.Lookup("nobody")
	fixture.Must(t, err)
	uid, err := strconv.ParseUint(account.Uid, 10, 32)
	fixture.Must(t, err)
	gid, err := strconv.ParseUint(account.Gid, 10, 32)
	fixture.Must(t, err)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// command returns one of PostgreSQL's programs. It ends with the test's process, even if that panics.
func (s *postgres) command(t *testing.T, program string, args ...string) *exec.Cmd {
	debian, err := filepath.Glob("/usr/lib/postgresql/*/bin/" + program)
	fixture.Must(t, err)
	if len(debian) > 0 {
		program = debian[0]
	}
	command := exec.Command(program, args...)
	command.Dir = s.dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "PGCLIENTENCODING=UTF8"}
	command.SysProcAttr = &syscall.SysProcAttr{Credential: s.account, Pdeathsig: syscall.SIGQUIT}
	command.Stderr = t.Output()
	return command
}

// run returns the output of a program.
func (s *postgres) run(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	command := s.command(t, program, args...)
	command.Stdin = strings.NewReader(input)
	output, err := command.Output()
	fixture.Must(t, err)
	return string(output)
}

func (s *postgres) address(database string) string {
	return fmt.Sprintf("host='%s' port=5432 user=test dbname=%s", s.dir, database)
}

func (s *postgres) execute(t *testing.T, database, sql string) {
	s.run(t, sql, "psql", "-X", "-v", "ON_ERROR_STOP=1", "-d", s.address(database))
}

func (s *postgres) createDatabase(t *testing.T) (name string) {
	s.databases++
	name = fmt.Sprint("database", s.databases)
	s.execute(t, "postgres", "CREATE DATABASE "+name)
	return name
}

// openStore does what a service does at its start.
func (s *postgres) openStore(t *testing.T, database string) *pgstore.Store {
	pool, err := pgxpool.New(t.Context(), s.address(database))
	fixture.Must(t, err)
	t.Cleanup(pool.Close)
	fixture.Must(t, pgstore.Migrate(t.Context(), pool))
	store, err := pgstore.Open(t.Context(), pgstore.Config{Pool: pool, Name: "farm é", Lease: time.Minute})
	fixture.Must(t, err)
	return store
}
