package postgres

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

	"github.com/stretchr/testify/require"
)

// patience is far above what a start takes on a busy computer.
const patience = 2 * time.Minute

// A Server listens only on a socket in its directory.
type Server struct {
	dir       string
	account   *syscall.Credential // nil for that of the test
	databases int
}

// Start returns a server that runs until the test ends.
func Start(t *testing.T) *Server {
	dir, err := os.MkdirTemp("", "postgres") // another account cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	s := &Server{dir: dir}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		s.account = nobody(t)
		require.NoError(t, os.Chown(dir, int(s.account.Uid), int(s.account.Gid)))
	}
	s.run(t, "", "initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
	server := s.command(t, "postgres", "-D", "data", "-k", dir, "-c", "listen_addresses=", "-c", "fsync=off")
	require.NoError(t, server.Start())
	t.Cleanup(func() { require.NoError(t, errors.Join(server.Process.Signal(syscall.SIGINT), server.Wait())) })
	for began := time.Now(); s.command(t, "pg_isready", "-d", s.Address("postgres")).Run() != nil; time.Sleep(50 * time.Millisecond) {
		require.Less(t, time.Since(began), patience, "PostgreSQL does not get ready")
	}
	return s
}

func nobody(t *testing.T) *syscall.Credential {
	account, err := user.Lookup("nobody")
	require.NoError(t, err)
	uid, err := strconv.ParseUint(account.Uid, 10, 32)
	require.NoError(t, err)
	gid, err := strconv.ParseUint(account.Gid, 10, 32)
	require.NoError(t, err)
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
}

// command returns one of PostgreSQL's programs. It ends with the test's process, even if that panics.
func (s *Server) command(t *testing.T, program string, args ...string) *exec.Cmd {
	debian, err := filepath.Glob("/usr/lib/postgresql/*/bin/" + program)
	require.NoError(t, err)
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
func (s *Server) run(t *testing.T, input, program string, args ...string) string {
	t.Helper()
	command := s.command(t, program, args...)
	command.Stdin = strings.NewReader(input)
	output, err := command.Output()
	require.NoError(t, err)
	return string(output)
}

// Address returns the connection string of a database.
func (s *Server) Address(database string) string {
	return fmt.Sprintf("host='%s' port=5432 user=test dbname=%s", s.dir, database)
}

func (s *Server) execute(t *testing.T, database, sql string) {
	s.run(t, sql, "psql", "-X", "-v", "ON_ERROR_STOP=1", "-d", s.Address(database))
}

// Create returns the name of a new database, in which it has run some SQL, such as the result of Dump.
func (s *Server) Create(t *testing.T, sql string) (name string) {
	s.databases++
	name = fmt.Sprint("database", s.databases)
	s.execute(t, "postgres", "CREATE DATABASE "+name)
	if sql != "" {
		s.execute(t, name, sql)
	}
	return name
}

// Dump returns the tables and the rows of a database as SQL.
func (s *Server) Dump(t *testing.T, database string) string {
	return portable(s.run(t, "", "pg_dump", "--no-owner", "--no-privileges", "-d", s.Address(database)))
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
