// This file runs both builds of provisiond in one directory. The tests look at exit statuses, JSON, files and
// machines. They never look at a message, because its wording may change.

package compat

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

var (
	oldService = flag.String("old-provisiond", "", "provisiond of the release")
	newService = flag.String("new-provisiond", "", "provisiond of the checkout")
)

// longPatience is far above what a step takes on a busy computer. Only a failing test uses it up.
const longPatience = 2 * time.Minute

// site is a directory with provisiond.yaml, and the process that serves it.
type site struct {
	t          *testing.T
	dir, state string
	home, page string // addresses
	refuser    string // the URL of a server that answers every request with 403
	env        []string

	process *os.Process
	ended   chan struct{} // is closed once status is set
	status  int
}

var sites atomic.Int32

func newSite(t *testing.T) *site {
	dir, err := os.MkdirTemp("", "site") // the path of t.TempDir may be too long for a socket
	must(t, err)
	refuser := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	t.Cleanup(refuser.Close)
	s := &site{t: t, dir: dir, state: dir + "/provisiond.state", refuser: refuser.URL}
	s.home, s.page = twoAddresses(t)
	// Whatever a build tries, it reaches neither a real provider nor a real Slurm.
	s.env = []string{"PATH=" + dir + "/bin:" + os.Getenv("PATH"), "HOME=" + dir, "TMPDIR=" + dir, "HTTP_PROXY=" + s.refuser, "HTTPS_PROXY=" + s.refuser,
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ENDPOINT_URL=" + s.refuser, "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
	s.write("bin/scontrol", "#!/bin/sh\nexit 1\n")
	s.write("bin/squeue", "#!/bin/sh\nexit 1\n")
	t.Cleanup(func() {
		if s.process != nil {
			s.stop(syscall.SIGKILL)
		}
		if t.Failed() {
			lines := slices.Collect(strings.Lines(readIfExists(t, dir+"/log")))
			t.Logf("the log ends with:\n%s", strings.Join(lines[max(0, len(lines)-40):], ""))
		}
		// A local machine ends once its directory is gone, and may write to it until then.
		s.await("the directory is removed", func() bool { return os.RemoveAll(dir) == nil })
	})
	return s
}

// twoAddresses returns free ports on a loopback address that only this site uses. Outgoing connections use
// 127.0.0.1, so none can take a port between two starts.
func twoAddresses(t *testing.T) (string, string) {
	host := fmt.Sprintf("127.%d.%d.%d", os.Getpid()/250%250+1, os.Getpid()%250+1, sites.Add(1)+2)
	var found [2]string
	for i := range found {
		listener, err := net.Listen("tcp", host+":0")
		must(t, err)
		defer listener.Close()
		found[i] = listener.Addr().String()
	}
	return found[0], found[1]
}

// write makes a file of the site. Every file may be run.
func (s *site) write(name, text string) {
	path := filepath.Join(s.dir, name)
	must(s.t, errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o700)))
}

func (s *site) has(name string) bool {
	_, err := os.Stat(filepath.Join(s.dir, name))
	return err == nil
}

// configure writes provisiond.yaml, and fills in the directory and the addresses of the site.
func (s *site) configure(text string) {
	s.write("provisiond.yaml", strings.NewReplacer("@dir", s.dir, "@home", s.home, "@page", s.page, "@refuser", s.refuser).Replace(text))
}

func (s *site) edit(from, to string) {
	s.t.Helper()
	text := string(read(s.t, s.dir+"/provisiond.yaml"))
	if !strings.Contains(text, from) {
		s.t.Fatalf("the file lacks %q", from)
	}
	s.write("provisiond.yaml", strings.Replace(text, from, to, 1))
}

func (s *site) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.Env = s.dir, s.env
	return cmd
}

func buildOf(program string) string {
	if program == *oldService {
		return "the release"
	}
	return "the checkout"
}

// try runs a command line. It returns the exit status, the standard output and the standard error.
func (s *site) try(program, line string) (int, string, string) {
	s.t.Helper()
	ctx, cancel := context.WithTimeout(s.t.Context(), longPatience)
	defer cancel()
	var out, errs strings.Builder
	cmd := s.command(ctx, program, strings.Fields(line)...)
	cmd.Stdout, cmd.Stderr = &out, &errs
	if err := cmd.Run(); cmd.ProcessState == nil {
		s.t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), errs.String()
}

// expect runs a command line that has to end with a status, and returns all that it prints.
func (s *site) expect(want int, program, line string) string {
	s.t.Helper()
	got, out, errs := s.try(program, line)
	if got != want {
		s.t.Fatalf("%q of %s exits with %d, want %d:\n%s%s", line, buildOf(program), got, want, out, errs)
	}
	return out + errs
}

// launch starts a command that writes to the log, and that stop ends.
func (s *site) launch(cmd *exec.Cmd) {
	log, err := os.OpenFile(s.dir+"/log", os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	must(s.t, err)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	must(s.t, cmd.Start())
	s.process, s.ended = cmd.Process, make(chan struct{})
	go func() {
		defer close(s.ended)
		_ = cmd.Wait() // the error only repeats the status
		s.status = cmd.ProcessState.ExitCode()
	}()
}

// start runs the service as its unit does, and returns once it has told systemd that it is ready.
func (s *site) start(program string) {
	s.t.Helper()
	socket := s.dir + "/notify"
	must(s.t, os.RemoveAll(socket))
	systemd, err := net.ListenPacket("unixgram", socket)
	must(s.t, err)
	defer systemd.Close()
	cmd := s.command(context.Background(), program, "run", "-config", s.dir+"/provisiond.yaml")
	cmd.Dir, cmd.Env = "/", append(slices.Clone(s.env), "NOTIFY_SOCKET="+socket) // so relative names must lie beside the file
	s.launch(cmd)
	s.await("the service of "+buildOf(program)+" is ready", func() bool {
		message := make([]byte, 4096)
		must(s.t, systemd.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		n, _, err := systemd.ReadFrom(message)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			must(s.t, err)
		}
		return slices.Contains(strings.Split(string(message[:n]), "\n"), "READY=1")
	})
}

// stop sends a signal, and returns the exit status.
func (s *site) stop(signal os.Signal) int {
	if err := s.process.Signal(signal); !errors.Is(err, os.ErrProcessDone) {
		must(s.t, err)
	}
	return s.awaitExit()
}

func (s *site) awaitExit() int {
	s.t.Helper()
	select {
	case <-s.ended:
	case <-time.After(longPatience):
		s.t.Fatal("the service does not end:", s.process.Kill())
	}
	s.process = nil
	return s.status
}

// await gives up at once if the service ends.
func (s *site) await(what string, holds func() bool) {
	s.t.Helper()
	for began := time.Now(); !holds(); {
		var ended chan struct{}
		if s.process != nil {
			ended = s.ended
		}
		select {
		case <-ended:
			s.t.Fatalf("the service has exited with %d before %s", s.status, what)
		case <-time.After(min(200*time.Millisecond+time.Since(began)/5, time.Second)): // most looks start a process
		}
		if time.Since(began) > longPatience {
			s.t.Fatal("gave up waiting until", what)
		}
	}
}

func (s *site) assert(holds bool, what string) {
	s.t.Helper()
	if !holds {
		s.t.Fatalf("it is not true that %s; the machines are %v", what, s.machines())
	}
}

// machines returns the directories of the local machines, below machines/.
func (s *site) machines() []string {
	paths, err := filepath.Glob(s.state + "/machines/*/*")
	must(s.t, err)
	for i := range paths {
		paths[i] = strings.TrimPrefix(paths[i], s.state+"/machines/")
	}
	return paths
}

// fleetStatus is the part of "status -json" that the tests read. The check routes/reserve compares all fields.
type fleetStatus struct {
	Cluster struct {
		Status struct {
			Billed                       int
			Converged, Paused, PausedAll bool
		}
		Pools []groupSize
	}
	Slots []slotStatus
}

type groupSize struct {
	Group              string
	Max, Warm, Reserve int
}

type slotStatus struct {
	Node, Group, State, Agent, Activity, Power string
	Machine                                    struct{ ID string }
}

// ask returns what a build says about the service. It asks again after a failure, because there is no status
// during a slow reload, or before the service leads.
func (s *site) ask(program string) (status fleetStatus) {
	s.t.Helper()
	var text, lastErrs string
	s.await("status -json of "+buildOf(program)+" succeeds", func() bool {
		code, out, errs := s.try(program, "status -json")
		if text = out; code != 0 && errs != lastErrs {
			lastErrs = errs
			s.t.Logf("status -json exits with %d: %s", code, errs)
		}
		return code == 0
	})
	var keys map[string]json.RawMessage
	must(s.t, errors.Join(json.Unmarshal([]byte(text), &keys), json.Unmarshal([]byte(text), &status)))
	for _, key := range []string{"cluster", "slots"} {
		if keys[key] == nil {
			s.t.Fatalf("status -json of %s lacks the key %s", buildOf(program), key)
		}
	}
	return status
}

// slotsOf returns the slots of a group that have a machine.
func (f fleetStatus) slotsOf(group string) []slotStatus {
	return slices.DeleteFunc(slices.Clone(f.Slots), func(s slotStatus) bool { return s.Group != group || s.Machine.ID == "" })
}

// awaitReady returns the only slot of a fixed group, once its machine is ready.
func (s *site) awaitReady(program, group string) (slot slotStatus) {
	s.t.Helper()
	s.await("the machine of "+group+" is ready", func() bool {
		slots := s.ask(program).slotsOf(group)
		if len(slots) == 1 {
			slot = slots[0]
		}
		return slot.State == "ready"
	})
	return slot
}

// send returns the status and the body of the answer.
func (s *site) send(transport *http.Transport, method, url, body string, header http.Header) (int, string) {
	s.t.Helper()
	request, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(body))
	must(s.t, err)
	request.Header = header
	defer transport.CloseIdleConnections()
	answer, err := (&http.Client{Transport: transport, Timeout: longPatience}).Do(request)
	must(s.t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	must(s.t, err)
	return answer.StatusCode, string(text)
}
