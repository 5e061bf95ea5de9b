package pgstore

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// server is a PostgreSQL on the loopback address that ends with its test.
type server struct {
	t        testing.TB
	dir      string
	port     string
	as       *syscall.Credential // PostgreSQL and PgBouncer refuse to run as root
	postgres *exec.Cmd
}

// newServer starts a server that has the tables.
func newServer(t testing.TB, settings ...string) *server {
	s := newDirectory(t)
	s.run("initdb", "-D", "data", "-U", "test", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
	s.start(settings...)
	require.NoError(t, Migrate(t.Context(), poolAt(t, s.port)))
	return s
}

// newStandby starts a server that follows s synchronously.
func (s *server) newStandby() *server {
	standby := newDirectory(s.t)
	standby.run("pg_basebackup", "-D", "data", "-d", urlOf(s.port), "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	standby.start()
	s.exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
	s.exec("SELECT pg_reload_conf()")
	await(s.t, "the standby is synchronous", func() bool { return s.exec("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'") == 1 })
	return standby
}

func newDirectory(t testing.TB) *server {
	dir, err := os.MkdirTemp("", "pgstore") // another user cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &server{t: t, dir: dir, port: freePort(t)}
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		require.NoError(t, err)
		uid, _ := strconv.Atoi(nobody.Uid)
		gid, _ := strconv.Atoi(nobody.Gid)
		s.as = &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
		require.NoError(t, os.Chown(dir, uid, gid))
	}
	return s
}

var usedPorts sync.Map

// freePort returns a port that no outgoing connection takes while its server restarts.
func freePort(t testing.TB) string {
	for range 100 {
		port := strconv.Itoa(30_000 + rand.N(2_700))
		if _, used := usedPorts.LoadOrStore(port, true); used {
			continue
		}
		if l, err := net.Listen("tcp", "127.0.0.1:"+port); err == nil {
			require.NoError(t, l.Close())
			return port
		}
	}
	t.Fatal("no port is free")
	return ""
}

func (s *server) command(name string, args ...string) *exec.Cmd {
	debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name)
	for _, place := range append(debian, name, "/usr/sbin/"+name) {
		if path, err := exec.LookPath(place); err == nil {
			c := exec.Command(path, args...)
			c.Dir, c.SysProcAttr = s.dir, &syscall.SysProcAttr{Credential: s.as, Pdeathsig: syscall.SIGQUIT}
			return c
		}
	}
	s.t.Fatalf("%s is missing: install Debian's packages postgresql and pgbouncer", name)
	return nil
}

func (s *server) run(name string, args ...string) {
	out, err := s.command(name, args...).CombinedOutput()
	require.NoError(s.t, err, "%s", out)
}

// serve starts a program and waits until it answers at a port.
func (s *server) serve(port, name string, args ...string) *exec.Cmd {
	log, err := os.CreateTemp(s.dir, name)
	require.NoError(s.t, err)
	defer log.Close()
	c := s.command(name, args...)
	c.Stderr = log
	require.NoError(s.t, c.Start())
	s.t.Cleanup(func() {
		c.Process.Signal(syscall.SIGQUIT)
		c.Process.Signal(syscall.SIGTERM)
		c.Wait()
		if text, _ := os.ReadFile(log.Name()); s.t.Failed() {
			s.t.Logf("%s:\n%s", name, text[max(0, len(text)-1000):])
		}
	})
	pool := poolAt(s.t, port)
	defer pool.Close()
	await(s.t, name+" answers", func() bool { return pool.Ping(s.t.Context()) == nil })
	return c
}

func (s *server) start(settings ...string) {
	s.postgres = s.serve(s.port, "postgres", append([]string{"-D", "data", "-h", "127.0.0.1", "-p", s.port, "-k", ""}, settings...)...)
}

// stop ends the server: in order with SIGINT, as in a crash with SIGQUIT.
func (s *server) stop(signal syscall.Signal) {
	require.NoError(s.t, s.postgres.Process.Signal(signal))
	require.NoError(s.t, s.postgres.Wait())
}

// bounce starts a PgBouncer in transaction mode in front of a port, and returns its own.
func (s *server) bounce(to string) string {
	port := freePort(s.t)
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, "pgbouncer.ini"), fmt.Appendf(nil, `[databases]
postgres = host=127.0.0.1 port=%[1]s user=test
service = host=127.0.0.1 port=%[1]s user=test dbname=postgres
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %[2]s
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 4
server_round_robin = 1
server_login_retry = 1
`, to, port), 0o644))
	s.serve(port, "pgbouncer", "pgbouncer.ini")
	return port
}

// exec returns the number of rows of a statement.
func (s *server) exec(sql string, args ...any) int64 {
	conn, err := pgx.Connect(s.t.Context(), urlOf(s.port))
	require.NoError(s.t, err)
	defer conn.Close(s.t.Context())
	tag, err := conn.Exec(s.t.Context(), sql, args...)
	require.NoError(s.t, err)
	return tag.RowsAffected()
}

func urlOf(port string) string {
	return "postgres://test:unused@127.0.0.1:" + port + "/postgres?sslmode=disable"
}

func poolAt(t testing.TB, port string, parameters ...any) *pgxpool.Pool {
	pool, err := pgxpool.New(context.Background(), urlOf(port)+fmt.Sprint(parameters...))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func await(t testing.TB, what string, isTrue func() bool) {
	t.Helper()
	for began := time.Now(); !isTrue(); time.Sleep(20 * time.Millisecond) {
		require.Less(t, time.Since(began), time.Minute, "this did not happen: %s", what)
	}
}

// route returns the port at which clients reach the port of a server.
type route func(s *server, port string) string

// bothWays runs a test directly and through PgBouncer.
func bothWays(t *testing.T, test func(*testing.T, route)) {
	t.Parallel()
	for name, via := range map[string]route{"direct": func(_ *server, port string) string { return port }, "pgbouncer": (*server).bounce} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, via)
		})
	}
}
