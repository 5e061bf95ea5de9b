//go:build proof && linux

// Package etcdprocess runs the program etcd for a test. The module etcdtest pins its
// version and that of etcdutl.
package etcdprocess

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// programs builds the programs server and etcdutl, and returns their directory. "go tool"
// would compile all of etcd a second time, with other flags than those of the tests.
var programs = sync.OnceValues(func() (string, error) {
	module, err := goOutput("list", "-m", "-f", "{{.Dir}}", "github.com/swactor/provisioning/contrib/replicas")
	if err != nil {
		return "", err
	}
	lock, err := os.Open(module) // against the tests of other packages
	if err != nil {
		return "", err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", err
	}
	dir := filepath.Join(module, "../../bin/etcd") + "/"
	_, err = goOutput("-C", filepath.Join(module, "etcdtest"), "build", "-o", dir, "tool")
	return dir, err
})

// program returns a command without an environment, from which etcd would read settings.
func program(t testing.TB, name string, args ...string) *exec.Cmd {
	dir, err := programs()
	require.NoError(t, err)
	command := exec.Command(filepath.Join(dir, name), args...)
	command.Env = []string{}
	return command
}

func goOutput(args ...string) (string, error) {
	command := exec.Command("go", args...)
	command.Stderr = os.Stderr
	out, err := command.Output()
	return strings.TrimSpace(string(out)), err
}

// Server is an etcd of one member that ends with its test.
type Server struct {
	Endpoint string

	t       testing.TB
	dir     string
	peer    string
	flags   []string
	command *exec.Cmd
}

// Start starts etcd with further flags.
func Start(t testing.TB, flags ...string) *Server {
	t.Helper()
	s := &Server{t: t, dir: t.TempDir(), Endpoint: freeAddress(t), peer: "http://" + freeAddress(t), flags: flags}
	t.Cleanup(s.Kill)
	s.start()
	return s
}

// freeAddress returns an address whose port no outgoing connection takes during a restart. Its host
// is a random one on loopback, because another test may draw the same port before etcd has bound it.
func freeAddress(t testing.TB) string {
	for tries := 0; ; tries++ {
		l, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.1:%d", rand.IntN(255), rand.IntN(256), 20_000+rand.IntN(10_000)))
		if err == nil || tries == 100 {
			require.NoError(t, err)
			require.NoError(t, l.Close())
			return l.Addr().String()
		}
	}
}

// member returns the flags that etcd and etcdutl share.
func (s *Server) member() []string {
	return []string{"--data-dir", s.dir, "--initial-advertise-peer-urls", s.peer, "--initial-cluster", "default=" + s.peer}
}

func (s *Server) start() {
	flags := append(s.member(), "--listen-peer-urls", s.peer, "--listen-client-urls", "http://"+s.Endpoint, "--advertise-client-urls", "http://"+s.Endpoint,
		"--unsafe-no-fsync", "--log-level", "fatal", "--heartbeat-interval", "20", "--election-timeout", "100")
	s.command = program(s.t, "server", append(flags, s.flags...)...)
	s.command.Stderr, s.command.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(s.t, s.command.Start())
	ctx, stop := context.WithTimeout(s.t.Context(), time.Minute)
	defer stop()
	_, err := s.Client().Get(ctx, "any")
	require.NoError(s.t, err, "etcd did not start")
}

// Client returns a new client.
func (s *Server) Client() *clientv3.Client {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Endpoint}})
	require.NoError(s.t, err)
	s.t.Cleanup(func() { client.Close() })
	return client
}

// Kill ends etcd if it runs.
func (s *Server) Kill() {
	if s.command != nil && s.command.Process != nil {
		s.command.Process.Kill()
		s.command.Wait() // its error is the signal
	}
}

// Snapshot saves a snapshot and restores it into a new directory, with further flags of
// etcdutl. The returned function replaces etcd with one that runs on that directory.
func (s *Server) Snapshot(flags ...string) (restore func()) {
	snapshot, err := s.Client().SnapshotWithVersion(s.t.Context())
	require.NoError(s.t, err)
	defer snapshot.Snapshot.Close()
	data, err := io.ReadAll(snapshot.Snapshot)
	require.NoError(s.t, err)
	file := filepath.Join(s.dir, "snapshot.db")
	require.NoError(s.t, os.WriteFile(file, data, 0o600))
	s.dir = filepath.Join(s.dir, "restored")
	out, err := program(s.t, "etcdutl", append(append([]string{"snapshot", "restore", file}, s.member()...), flags...)...).CombinedOutput()
	require.NoError(s.t, err, "%s", out)
	return func() {
		s.Kill()
		s.start()
	}
}
