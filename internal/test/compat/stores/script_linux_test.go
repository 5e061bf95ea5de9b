// This file has what the real script of package members keeps and sends on a machine that does two runs of a task, and the
// rules that it is told. The machines of the scenarios play no collected files.

package stores

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
	"github.com/swactor/provisioning/members"
)

// collected is the pattern of the task. Run N writes the file N.pt.
const collected = "*.pt"

// collectingProgram has a task with one share, which never ends.
func collectingProgram(outputs string) program {
	return keeperProgram("train", p.NodeGroupSpec{Count: 1}, members.Group{
		Count:   1,
		Task:    &members.Task{MaxDuration: time.Hour, Outputs: outputs},
		Program: &members.Program{Commands: members.Commands{Command: []string{"train"}}, Collect: []string{collected}},
	})
}

// withShare calls f in virtual time, once the share of collectingProgram runs.
func withShare(t *testing.T, outputs string, f func(*world, machine)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, collectingProgram(outputs))
		w.start()
		w.awaitStart("train")
		w.wait(time.Minute)
		f(w, w.cloud.machines()[0])
	})
}

// askAs posts a form in the name of a machine, and returns the answer.
func (w *world) askAs(m machine, form string) string {
	answer := w.network.post(w.ctx, m.Authorization, membersPath, form)
	w.assert(answer.Code == http.StatusOK, "the service answers: "+answer.Body.String())
	return answer.Body.String()
}

// toldTo returns the value of a variable in the answer to the last report of a machine.
func (w *world) toldTo(m machine, variable string) string {
	w.network.noteAnswer(w.askAs(m, w.network.lastReports(m)[membersPath]))
	values := w.network.toldValues(variable)
	w.assert(len(values) == 1, fmt.Sprintf("the answer has one %s: %q", variable, values))
	return values[0]
}

// A script ignores a rule that it does not know, so a running machine would silently lose one that got another name.
func TestRules(t *testing.T) {
	t.Parallel()
	record := func(t *testing.T) (rules []string) {
		withShare(t, t.TempDir(), func(w *world, m machine) { rules = strings.Fields(w.toldTo(m, "swactor_rules")) })
		return rules
	}
	fixture.Each(t, "rules.json", record, func(t *testing.T, kept []string) {
		told := record(t)
		for _, rule := range kept {
			if !slices.Contains(told, rule) {
				t.Errorf("the machine is no longer told the rule %s, but only %q", rule, told)
			}
		}
	})
}

// A keptMachine is a fixture, so its JSON form must not change.
type keptMachine struct {
	AfterFirst  disk     // the first run has been delivered
	AfterSecond disk     // the second has ended, but its delivery has had no answer
	Delivery    delivery // that one
}

// A disk has the files in $PHONEHOME, by their paths.
type disk map[string]string

type delivery struct {
	Query url.Values
	Body  []byte
}

// A machine takes the script of the checkout at a reboot, and keeps that of its release otherwise. Either way, the file of the
// first run must not pass for a result of the second.
func TestKeptMachine(t *testing.T) {
	t.Parallel()
	var script string
	withShare(t, t.TempDir(), func(w *world, m machine) { script = w.askAs(m, "script=1") })

	record := func(t *testing.T) (kept keptMachine) {
		dir := disk{"header": "Authorization: Bearer none\n", ".swactor-pid": ""}.restore(t) // the files of phonehome
		bootScript(t, script, dir, 1, true)
		kept.AfterFirst = readDisk(t, dir)
		kept.Delivery = bootScript(t, script, dir, 2, false)
		kept.AfterSecond = readDisk(t, dir)
		return kept
	}
	fixture.Each(t, "kept-machine.json.gz", record, func(t *testing.T, kept keptMachine) {
		t.Run("reboot-between-runs", func(t *testing.T) {
			expectFirstIsDated(t, bootScript(t, script, kept.AfterFirst.restore(t), 2, false))
		})
		t.Run("reboot-in-delivery", func(t *testing.T) {
			again := bootScript(t, script, kept.AfterSecond.restore(t), 2, false)
			fixture.Whole(t, "the start of the run", kept.Delivery.Query["reused"], again.Query["reused"])
			expectFirstIsDated(t, again)
		})
		t.Run("delivery", func(t *testing.T) { expectOnlySecondArrives(t, kept.Delivery) })
	})
}

// expectFirstIsDated looks into the list of change times, with which a delivery begins.
func expectFirstIsDated(t *testing.T, d delivery) {
	times, _, _ := bytes.Cut(d.Body, []byte("\x00")) // an archive follows
	if !d.Query.Has("times") || !bytes.Contains(times, []byte(" ./1.pt\n")) {
		t.Errorf("the delivery does not date the file of the first run, but begins with %q", times)
	}
}

func expectOnlySecondArrives(t *testing.T, d delivery) {
	outputs := t.TempDir()
	withShare(t, outputs, func(w *world, m machine) {
		query := d.Query.Clone()
		query.Set("outputs", w.toldTo(m, "swactor_outputs"))
		request := httptest.NewRequestWithContext(w.ctx, http.MethodPost, membersPath+"?"+query.Encode(), bytes.NewReader(d.Body))
		request.Header.Set("Authorization", m.Authorization)
		answer := httptest.NewRecorder()
		w.network.ServeHTTP(answer, request)
		w.assert(answer.Code == http.StatusOK, "the service takes the delivery: "+answer.Body.String())
	})
	arrived, err := filepath.Glob(filepath.Join(outputs, "w/latest/0", collected))
	fixture.Must(t, err)
	if len(arrived) != 1 || filepath.Base(arrived[0]) != "2.pt" {
		t.Errorf("only the file of the second run may arrive, but these do: %q", arrived)
	}
}

func (d disk) restore(t *testing.T) (dir string) {
	dir = t.TempDir()
	for name, text := range d {
		path := filepath.Join(dir, name)
		fixture.Must(t, os.MkdirAll(filepath.Dir(path), 0o700))
		fixture.Must(t, os.WriteFile(path, []byte(text), 0o600))
	}
	return dir
}

func readDisk(t *testing.T, dir string) disk {
	d, files := disk{}, os.DirFS(dir)
	fixture.Must(t, fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		text, err := fs.ReadFile(files, name)
		d[name] = string(text)
		return err
	}))
	return d
}

// These are the answers for a run. Their argument is its number.
const (
	orderOfRun = `# members
order=run next=%[1]d pause=0.1 version=1 list='w w-0 1 10.0.0.1 up' swactor_rules='whole-try own-directory'
swactor_program=p%[1]d swactor_release=r%[1]d swactor_outputs=%[1]d swactor_collect="'` + collected + `'"
# end
`
	programOfRun = `# program
program_command='touch %d.pt' program_setup='' program_env='' program_health='' program_change='' program_files=''
# end
`
)

// bootScript orders a run from the script in a directory, and returns its delivery. It cuts the power once that has been sent or,
// if it is to be confirmed, once the script has noted the confirmation.
func bootScript(t *testing.T, script, dir string, run int, confirms bool) delivery {
	deliveries, noted := make(chan delivery, 1), make(chan struct{}, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		switch query := r.URL.Query(); {
		case err != nil: // the power is cut
		case query.Has("program"):
			fmt.Fprintf(w, programOfRun, run)
		case query.Has("outputs"):
			offer(deliveries, delivery{query, body})
			if confirms {
				fmt.Fprintln(w, "# delivered")
			} else {
				<-r.Context().Done()
			}
		default:
			if bytes.Contains(body, []byte("&exits=1&")) && !bytes.Contains(body, []byte("&unsent=1")) {
				offer(noted, struct{}{})
			}
			fmt.Fprintf(w, orderOfRun, run)
		}
	}))
	defer server.Close()

	shell := exec.Command("sh", "-c", script, "members", "", "")
	shell.Dir, shell.Stdout, shell.Stderr = dir, t.Output(), t.Output()
	shell.Env = []string{"PATH=" + os.Getenv("PATH"), "PHONEHOME_URL=" + server.URL, "SWACTOR_NODE=w-0", "TAR_OPTIONS=--numeric-owner"}
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	fixture.Must(t, shell.Start())
	defer func() {
		fixture.Must(t, syscall.Kill(-shell.Process.Pid, syscall.SIGKILL))
		_ = shell.Wait() // the error is the signal
	}()
	sent := receive(t, "the delivery", deliveries)
	if confirms {
		receive(t, "the report that follows the delivery", noted)
	}
	return sent
}

// offer drops the value if the channel is full.
func offer[T any](to chan<- T, value T) {
	select {
	case to <- value:
	default:
	}
}

func receive[T any](t *testing.T, what string, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(time.Minute):
		t.Fatal("gave up waiting for", what)
	}
	return value
}
