package outage

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"
)

// postgres is a server that listens only on a socket in its own directory, and ends with its test.
type postgres struct {
	t       *testing.T
	dir     string
	process *exec.Cmd
}

func newPostgres(t *testing.T) *postgres {
	dir, err := os.MkdirTemp("", "outage") // the user nobody cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	if os.Geteuid() == 0 {
		require.NoError(t, os.Chown(dir, nobody, nobody))
	}
	db := &postgres{t: t, dir: dir}
	out, err := db.command("initdb", "--username=postgres", "--auth=trust", "--no-locale", "--no-sync").CombinedOutput()
	require.NoError(t, err, "%s", out)
	db.start()
	t.Cleanup(db.crash)
	return db
}

// nobody is the user and the group of the server in a test as root, which it refuses.
const nobody = 65534

func (db *postgres) command(name string, args ...string) *exec.Cmd {
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/" + name); len(debian) > 0 {
		name = debian[0]
	}
	c := exec.Command(name, append(args, "-D", "data")...)
	c.Dir, c.SysProcAttr = db.dir, &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() == 0 {
		c.SysProcAttr.Credential = &syscall.Credential{Uid: nobody, Gid: nobody}
	}
	return c
}

func (db *postgres) start() {
	db.process = db.command("postgres", "-h", "", "-k", db.dir, "-p", "5432", "-F")
	require.NoError(db.t, db.process.Start())
	pool := db.pool("postgres")
	require.Eventually(db.t, func() bool { return pool.Ping(db.t.Context()) == nil }, time.Minute, 100*time.Millisecond)
}

func (db *postgres) crash() {
	db.process.Process.Signal(syscall.SIGQUIT) // after a failed test it may have ended already
	db.process.Wait()
}

func (db *postgres) pool(user string) *pgxpool.Pool {
	pool, err := pgxpool.New(db.t.Context(), "dbname=postgres port=5432 host="+db.dir+" user="+user)
	require.NoError(db.t, err)
	db.t.Cleanup(pool.Close)
	return pool
}
