//go:build linux

// This file runs a provisiond in a directory of its own. The tests look at exit statuses, JSON, files and machines.
// They never look at a message, because its wording may change.

package statedirs

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// patience is far above what a step takes on a busy computer. Only a failing test uses it up.
var patience = flag.Duration("patience", 4*time.Minute, "how long to wait for one step")

// The ports on the host of a lab. The recorded files name them.
const (
	homePort  = ":18643"
	pagePort  = ":18644"
	mocksPort = ":18645"
)

// lab is a directory with provisiond.yaml, the service that runs there, and its machines.
type lab struct {
	t          *testing.T
	program    string // provisiond
	dir, state string
	host       string // a loopback address
	service    *process
	relay      *relay

	identityDir string // below state; empty for that of the service

	// steady has the slots that nothing may disturb. While it is set, each wait checks them.
	steady map[string]occupant
	// The exceptions; see allow and allowRestart.
	free, restarting []string
}

type process struct {
	*exec.Cmd
	ended chan struct{}
}

// newLab returns an empty lab on the host of a fixture.
func newLab(t *testing.T, program, fixture string) *lab {
	dir, err := os.MkdirTemp("", "lab") // the path of t.TempDir may be too long for a socket
	must(t, err)
	sum := crc32.ChecksumIEEE([]byte(fixture))
	l := &lab{t: t, program: program, dir: dir, state: dir + "/provisiond.state", host: fmt.Sprintf("127.255.%d.%d", sum>>8%254+1, sum%254+1)}
	// A machine that the mock of EC2 was just starting ends once its directory is gone, and may write to it until then.
	t.Cleanup(func() { l.await("the lab is removed", func() bool { return os.RemoveAll(dir) == nil }) })
	l.serveMocks()
	l.relay = newRelay(l)
	t.Cleanup(l.close)

	must(t, os.CopyFS(dir+"/bin", os.DirFS("testdata/bin")))
	for _, name := range []string{"hostname", "install", "munged", "sinfo", "systemctl"} {
		must(t, os.Symlink("harmless", dir+"/bin/"+name))
	}
	for _, name := range []string{"starts", "pids", "finish", "hold", "waiting", "running", "done", "registered", "online"} {
		must(t, os.Mkdir(dir+"/"+name, 0o700))
	}
	return l
}

// serveMocks also locks the host, so another test of the same fixture waits here, even in another process.
func (l *lab) serveMocks() {
	listener, err := net.Listen("tcp", l.host+mocksPort)
	for began := time.Now(); errors.Is(err, syscall.EADDRINUSE) && time.Since(began) < 2**patience; {
		time.Sleep(time.Second)
		listener, err = net.Listen("tcp", l.host+mocksPort)
	}
	must(l.t, err)
	routes := http.NewServeMux()
	routes.Handle("/ec2/", ec2{l})
	routes.Handle("/api/", gitea{l})
	serve(l.t, listener, routes)
}

func (l *lab) close() {
	if l.service != nil {
		l.kill()
	}
	if l.t.Failed() {
		l.logEnd(l.dir+"/log", 40)
		for _, m := range l.machines() {
			l.logEnd(m.dir+"/home/log", 6)
		}
	}
	l.steady = nil
	l.switchOff(l.machines()...)
}

func (l *lab) logEnd(path string, count int) {
	lines := slices.Collect(strings.Lines(readIfExists(l.t, path)))
	l.t.Logf("%s ends with:\n%s", strings.TrimPrefix(path, l.dir+"/"), strings.Join(lines[max(0, len(lines)-count):], ""))
}

func (l *lab) write(name, text string) {
	path := filepath.Join(l.dir, name)
	must(l.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)))
}

func (l *lab) read(name string) string { return readIfExists(l.t, filepath.Join(l.dir, name)) }

func (l *lab) remove(name string) { must(l.t, os.RemoveAll(filepath.Join(l.dir, name))) }

func (l *lab) has(name string) bool {
	_, err := os.Stat(filepath.Join(l.dir, name))
	return err == nil
}

// edit changes provisiond.yaml.
func (l *lab) edit(from, to string) {
	l.t.Helper()
	text := l.read("provisiond.yaml")
	l.assert(strings.Contains(text, from), "the file has %q", from)
	l.write("provisiond.yaml", strings.Replace(text, from, to, 1))
}

func (l *lab) path() string { return "PATH=" + l.dir + "/bin:" + os.Getenv("PATH") }

// command prepares a provisiond that reaches no real provider or job system, whatever it tries.
func (l *lab) command(ctx context.Context, line string) *exec.Cmd {
	mocks := "http://" + l.host + mocksPort
	cmd := exec.CommandContext(ctx, l.program, strings.Fields(line)...)
	cmd.Dir = l.dir
	cmd.Env = []string{l.path(), "HOME=" + l.dir, "TMPDIR=" + l.dir, "HTTP_PROXY=" + mocks, "HTTPS_PROXY=" + mocks,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ENDPOINT_URL=" + mocks + "/ec2/", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
	return cmd
}

// try runs a command line of provisiond.
func (l *lab) try(line string) (status int, stdout, stderr string) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), *patience)
	defer cancel()
	var out, errs strings.Builder
	cmd := l.command(ctx, line)
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); cmd.ProcessState == nil {
		l.t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// expect runs a command line that has to exit with a status, and returns its standard output.
func (l *lab) expect(want int, line string) string {
	l.t.Helper()
	got, out, errs := l.try(line)
	if got != want {
		l.t.Fatalf("%q exits with %d, want %d:\n%s%s", line, got, want, out, errs)
	}
	return out
}

// start runs the service, and returns once it leads. From then on, the machines reach it.
func (l *lab) start() {
	l.t.Helper()
	l.spawn("run")
	l.status()
}

// spawn runs a command line that serves the machines until it is killed.
func (l *lab) spawn(line string) {
	l.t.Helper()
	output, err := os.OpenFile(l.dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(l.t, err)
	defer output.Close()
	p := &process{l.command(context.Background(), line), make(chan struct{})}
	p.Stdout, p.Stderr = output, output
	l.relay.connect()
	must(l.t, p.Start())
	go func() {
		defer close(p.ended)
		_ = p.Wait() // the error only repeats ProcessState
	}()
	l.service = p
}

// kill ends the service without a warning.
func (l *lab) kill() {
	if err := l.service.Process.Kill(); !errors.Is(err, os.ErrProcessDone) {
		must(l.t, err)
	}
	<-l.service.ended
	l.service = nil
}

// await waits until something is true. It gives up at once if the service ends or a steady slot is disturbed.
func (l *lab) await(what string, holds func() bool) {
	l.t.Helper()
	l.awaitNoObjection(func() string {
		if holds() {
			return ""
		}
		return "it is not true that " + what
	})
}

// awaitNoObjection is like await, for a condition that says what is wrong.
func (l *lab) awaitNoObjection(object func() string) {
	l.t.Helper()
	var ended chan struct{}
	if l.service != nil {
		ended = l.service.ended
	}
	for began := time.Now(); ; {
		objection := object()
		l.expectSteady()
		switch {
		case objection == "":
			return
		case time.Since(began) > *patience:
			l.t.Fatal("gave up waiting:", objection)
		}
		select {
		case <-ended:
			l.t.Fatalf("the service has ended with %v, and %s", l.service.ProcessState, objection)
		case <-time.After(min(200*time.Millisecond+time.Since(began)/5, time.Second)): // many looks start a process
		}
	}
}

func (l *lab) assert(holds bool, format string, args ...any) {
	l.t.Helper()
	if !holds {
		l.t.Fatalf("it is not true that "+format, args...)
	}
}

// serve answers requests until the test ends.
func serve(t *testing.T, listener net.Listener, handler http.Handler) {
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler, ErrorLog: quiet}}
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
	})
}

// quiet drops the complaints of servers about their connections, which break whenever a test kills a process.
var quiet = log.New(io.Discard, "", 0)
