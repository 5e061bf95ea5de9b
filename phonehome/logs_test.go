// These tests collect logs from a model of the script. logs_linux_test.go has the real one.

package phonehome

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/bootlog"
	"github.com/swactor/provisioning/internal/supervise/relay"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
)

func everyMachine(p.ExternalKey) bool { return true }

// writer is a machine that reports and sends its log as the script does.
type writer struct {
	t       require.TestingT
	backend *Backend
	key     p.ExternalKey
	told    []p.ObservationKind

	log, kept  string // the files log and log.1
	cut, start int    // the fields log_cut and log_boot
	bootID     string
	losesParts bool
	sent       int // bytes
}

func newWriter(t require.TestingT, logs *Logs) *writer {
	w := &writer{t: t, key: key}
	w.connect(backendWith(t, logs))
	return w
}

func backendWith(t require.TestingT, logs *Logs) *Backend {
	c := config
	c.Logs = logs
	b, err := New(addressless{}, c)
	require.NoError(t, err)
	return b
}

func (w *writer) connect(b *Backend) {
	w.backend = b
	sink := p.BootstrapSink{Deliver: func(o p.Observation) { w.told = append(w.told, o.Kind) }}
	require.NoError(w.t, b.Follow(context.Background(), p.FollowRequest{Key: w.key, Swactor: "a", Sink: sink}))
}

// report returns the order.
func (w *writer) report(state string) string {
	report := fmt.Sprintf("agent=a&state=%s&log=%d&boot_id=%s", state, len(w.log), w.bootID)
	report += fmt.Sprintf("&log_cut=%d&log_kept=%d&log_boot=%d", w.cut, len(w.kept), w.start)
	for asked := 0; ; asked++ {
		_, answer := send(w.backend, request(config.Credential(w.key), report))
		if !strings.HasPrefix(answer, "log") {
			return answer
		}
		require.Less(w.t, asked, 300)
		part, from := w.log[max(0, len(w.log)-4096):], ""
		if words := strings.Fields(answer); len(words) == 3 {
			first, _ := strconv.Atoi(words[1])
			size, _ := strconv.Atoi(words[2])
			part, from = (w.kept + w.log)[first-w.cut+len(w.kept):][:size], words[1]
		}
		if !w.losesParts {
			require.Equal(w.t, http.StatusOK, w.post(from, part))
		}
	}
}

func (w *writer) post(from, part string) int {
	r := request(config.Credential(w.key), part)
	r.Header.Set("Content-Type", logType)
	r.Header.Set(logFromHeader, from)
	code, _ := send(w.backend, r)
	w.sent += len(part)
	return code
}

func (w *writer) print(text string) {
	w.log += text
	require.Equal(w.t, "run", w.report("ready"))
}

func (w *writer) cutLog(keep int) {
	w.log, w.kept, w.cut = "", w.log[max(0, len(w.log)-keep):], w.cut+len(w.log)
}

// reboot loses the last bytes of the log, as a power cut does.
func (w *writer) reboot(lost int) {
	w.log = w.log[:len(w.log)-lost]
	w.kept, w.cut, w.start, w.bootID = "", 0, len(w.log), w.bootID+"x"
}

func (w *writer) destroy() {
	require.NoError(w.t, w.backend.DestroyLease(context.Background(), p.DestroyLeaseRequest{Key: w.key}))
}

// textOf returns all that is kept of a machine.
func textOf(logs *Logs, key p.ExternalKey) string {
	var text strings.Builder
	for after := make(map[p.ExternalKey]int64); ; {
		found := logs.Read(func(k p.ExternalKey) bool { return k == key }, after)
		if len(found) == 0 {
			return ""
		}
		text.WriteString(found[0].Text)
		if after[key] = found[0].End; !found[0].More {
			return text.String()
		}
	}
}

func numberedLines(from, to int) string {
	var text strings.Builder
	for i := from; i <= to; i++ {
		fmt.Fprintln(&text, i)
	}
	return text.String()
}

func TestAMachineSendsItsLogOnlyWhileItIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(Logs)
		w := newWriter(t, logs)
		w.print("one\n")
		require.Zero(t, w.sent)
		require.Equal(t, []Log{{Key: key, Reports: true}}, logs.Read(everyMachine, nil))

		w.print("two\nthr")
		log := logs.Read(everyMachine, nil)[0]
		require.Equal(t, []any{"one\ntwo\n", "thr", time.Now()}, []any{log.Text, log.Unfinished, log.At})
		w.print("ee\n")
		require.Equal(t, "three\n", logs.Read(everyMachine, map[p.ExternalKey]int64{key: log.End})[0].Text)

		time.Sleep(readTime)
		w.sent = 0
		w.print("four\n")
		require.Zero(t, w.sent)
		time.Sleep(time.Minute)
		require.False(t, logs.Read(everyMachine, nil)[0].Reports)
	})
}

func TestTheLastLinesOfAFailureOutlastTheMachine(t *testing.T) {
	logs := new(Logs)
	w := newWriter(t, logs)
	w.log = numberedLines(1, 5000) + "out of memory"
	w.report("ended&status=1")
	w.destroy()
	require.Equal(t, bootlog.MaxSize, w.sent)
	require.Equal(t, "[19813 bytes are left out]\n"+numberedLines(4185, 5000)+"out of memory\n", textOf(logs, key))

	logs = new(Logs)
	w = newWriter(t, logs)
	w.log = "all is well\n"
	w.report("ended&status=0")
	w.destroy()
	require.Empty(t, logs.Read(everyMachine, nil))
}

func TestAPartThatNeverArrivesHoldsNoEndUp(t *testing.T) {
	w := newWriter(t, &Logs{Keep: everyMachine})
	w.losesParts = true
	w.print("one\n")
	require.Equal(t, "run", w.report("ended&status=1"))
	require.Equal(t, []p.ObservationKind{p.NodeLost}, w.told)
}

func TestAMachineWritesOnlyWhatItIsAskedFor(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w, other := newWriter(t, logs), &writer{t: t, key: p.ExternalKey{Run: "r", Node: "w-1", Attempt: 3}}
	other.connect(w.backend)
	_, answer := send(w.backend, request(config.Credential(key), "agent=a&state=ready&log=5&log_cut=0"))
	require.Equal(t, "log 0 5", answer)
	other.post("0", "mine\n")
	w.post("1", "late\n")
	require.Equal(t, http.StatusRequestEntityTooLarge, w.post("0", strings.Repeat("x", maxBody+1)))
	w.post("0", "good\n")
	w.post("0", "and again\n")
	require.Equal(t, "good\n", textOf(logs, key))
	require.Empty(t, textOf(logs, other.key))
}

func TestALateReportRepeatsNothing(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w := newWriter(t, logs)
	w.print("one\ntwo\n")
	send(w.backend, request(config.Credential(key), "agent=a&state=ready&log=4&log_cut=0"))
	w.print("three\n")
	w.log = "" // by hand
	w.print("")
	w.print("four\n")
	require.Equal(t, "one\ntwo\nthree\nfour\n", textOf(logs, key))
}

func TestAPowerCutNeitherRepeatsNorSkipsALine(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w := newWriter(t, logs)
	w.print("one\n")
	w.cutLog(0)
	w.print("two\nthree\n")
	w.reboot(len("three\n"))
	w.print("the next boot\n")
	require.Equal(t, "one\ntwo\nthree\nthe next boot\n", textOf(logs, key))
}

// A new boot does not offer log.1.
func TestARebootMarksWhatWasCutBeforeItWasSent(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w := newWriter(t, logs)
	w.print("one\n")
	w.losesParts = true
	w.print("two\nthr")
	w.cutLog(len(w.log))
	w.print("ee\n")
	w.losesParts = false
	w.reboot(0)
	w.print(numberedLines(1, 100))
	require.Equal(t, "one\n[10 bytes are left out]\n"+numberedLines(1, 100), textOf(logs, key))
}

// However a log is divided by reports, cuts, reboots and restarts, each line arrives once and without its secrets.
func TestProp_AKeptLogIsWhole(t *testing.T) {
	secrets := map[string]string{"TOKEN": "0123456789abcdefghij", "PIN": "4711", "KEY": "the first line of a key\nZm9v=\n"}
	blanked := strings.NewReplacer(secrets["TOKEN"], "[$TOKEN]", "4711", "[$PIN]", "the first line of a key", "[$KEY]", "Zm9v=", "[$KEY]",
		"\x1b[31m", "", "\r\n", "\n")
	words := rapid.SampledFrom([]string{"word ", "größe\t", "\n", "\r\n", "\x1b[31m", secrets["TOKEN"] + " ", "4711 ", "<" + secrets["KEY"] + ">"})
	parent := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp(parent, "")
		require.NoError(t, err)
		open := func() *Logs {
			logs := &Logs{Keep: everyMachine, Dir: dir}
			logs.Hide(secrets)
			return logs
		}
		whole := "first\n" + strings.Join(rapid.SliceOfN(words, 3, 25).Draw(t, "words"), "") + "last"
		w := newWriter(t, open())
		for rest := whole; rest != ""; {
			n := rapid.IntRange(1, min(len(rest), 30)).Draw(t, "bytes")
			w.print(rest[:n])
			rest = rest[n:]
			switch event := rapid.IntRange(0, 6).Draw(t, "event"); {
			case event == 4 && w.kept == "":
				w.cutLog(len(w.log))
			case event == 5 && w.kept == "":
				w.reboot(0)
			case event == 6:
				w.connect(backendWith(t, open()))
			}
		}
		w.report("ended&status=0")
		w.destroy()
		require.Equal(t, blanked.Replace(whole)+"\n", textOf(&Logs{Dir: dir}, key))
	})
}

func TestProp_AnyBytesAreFitForATerminal(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		logs := &Logs{Keep: everyMachine}
		w := newWriter(t, logs)
		for _, noise := range rapid.SliceOfN(rapid.SliceOf(rapid.Byte()), 1, 5).Draw(t, "noise") {
			w.print(strings.Repeat(string(noise)+"\u202e\u009b\x1b]0;title", rapid.IntRange(1, 300).Draw(t, "times")))
			log := logs.Read(everyMachine, nil)[0]
			require.True(t, utf8.ValidString(log.Text+log.Unfinished))
			require.False(t, strings.ContainsFunc(log.Text+log.Unfinished, func(r rune) bool {
				return r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r))
			}))
		}
	})
}

// Each place in the secret in turn is where a gap ends, where an endless line is broken, and where a lost machine stops.
func TestNoEdgeShowsAPartOfASecret(t *testing.T) {
	for _, secret := range []string{"QRSTUV", "QRSTUVWXYZQQRRSSTTUUVVWW", "QRSTUVWXYZQQRR\nSSTTUUVVWWXXYY\nZZQR"} {
		for at := range len(secret) + 1 {
			shown := func(logs *Logs, story func(*writer)) string {
				logs.Hide(map[string]string{"a": secret})
				w := newWriter(t, logs)
				story(w)
				w.destroy()
				return textOf(logs, key)
			}
			gap := shown(new(Logs), func(w *writer) {
				w.log = "start " + secret + strings.Repeat(".", bootlog.MaxSize-len(secret)+at)
				w.report("ended&status=1")
			})
			require.Regexp(t, `^\[\d+ bytes are left out\]\n(\[\$a\]\n?)*\.+\n$`, gap, at)

			broken := shown(&Logs{Keep: everyMachine}, func(w *writer) {
				w.print(strings.Repeat(".", maxLine+20) + secret[:at])
				w.print(secret[at:] + "\n")
			})
			require.Empty(t, strings.Trim(strings.ReplaceAll(broken, "[$a]", ""), ".\n"), at)

			lost := shown(&Logs{Keep: everyMachine}, func(w *writer) { w.print("key: " + secret[:at]) })
			require.Regexp(t, `^key: (\[\$a\]|\n)*[A-Z]{0,3}\n$`, lost, at)
		}
	}
}

func TestAProgressBarHasOneStateForEachReport(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w := newWriter(t, logs)
	w.print("epoch 1\n\r10%\r20%\r30%")
	w.print("\r40%\r50%\r")
	w.print("\x1b[32m100%\x1b[0m\r\x1b[K\r")
	w.print("\ndone\n")
	require.Equal(t, "epoch 1\n20%\n40%\n50%\n100%\ndone\n", textOf(logs, key))
}

func TestTheSecretsOfAMachineOutlastItsBackend(t *testing.T) {
	logs := &Logs{Keep: everyMachine}
	w := newWriter(t, logs)
	w.authenticate().Hide(map[string]string{"JOIN": "from the scaler"})
	w.connect(backendWith(t, logs))
	w.print("from the scaler, " + config.Credential(key) + "\n")
	require.Equal(t, "[$JOIN], "+key.Token()+".[$credential]\n", textOf(logs, key))
	require.Empty(t, w.backend.BootLog(key))
}

// authenticate returns what the handler of a scaler or a keeper gets.
func (w *writer) authenticate() *bootlog.Log {
	r, call := relay.AskCaller(request(config.Credential(w.key), ""))
	_, ok := w.backend.Authenticate(r)
	require.True(w.t, ok)
	return call.Log
}

func TestADestroyWaitsForTheLinesOfACommandThatHasExited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(Logs)
		w := newWriter(t, logs)
		w.print("")
		w.authenticate().NoteExit()
		began := time.Now()
		time.AfterFunc(3*time.Second, func() { w.print("no such file\n") })
		w.destroy()
		require.Equal(t, 3*time.Second, time.Since(began))
		require.Equal(t, "no such file\n", textOf(logs, key))

		for exits, wait := range []time.Duration{0, config.interval() + reportSlack} {
			silent := newWriter(t, new(Logs))
			if exits > 0 {
				silent.authenticate().NoteExit()
			}
			began = time.Now()
			silent.destroy()
			require.Equal(t, wait, time.Since(began))
		}
	})
}

func TestAFloodIsMarkedAndEndsWithItsLastLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(Logs)
		w := newWriter(t, logs)
		logs.Read(everyMachine, nil)
		w.print(numberedLines(1, 300_000))
		require.Equal(t, largePart, w.sent)
		require.Regexp(t, `^\[\d+ bytes are left out\]\n262552\n`, textOf(logs, key)[:40])
		require.True(t, strings.HasSuffix(textOf(logs, key), "\n300000\n"))
	})
}

func TestTheMemoryForAFleetIsBounded(t *testing.T) {
	verify.Slow(t)
	heap := func() int {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int(stats.HeapAlloc)
	}
	synctest.Test(t, func(t *testing.T) {
		const machines = 5000
		logs, flood := new(Logs), strings.Repeat(strings.Repeat("-", 999)+"\n", 300)
		b := backendWith(t, logs)
		fleet := make([]*writer, machines)
		for i := range fleet {
			fleet[i] = &writer{t: t, log: flood, key: p.ExternalKey{Run: "r", Node: p.LogicalNodeID(fmt.Sprint("w-", i)), Attempt: p.NodeAttemptID(i + 1)}}
			fleet[i].connect(b)
		}
		logs.Read(everyMachine, nil)
		before, sent := heap(), 0
		for _, w := range fleet {
			w.report("ready")
			sent += w.sent
		}
		grown := heap() - before
		t.Logf("%d MiB were sent, and the heap has grown by %d MiB", sent>>20, grown>>20)
		require.Greater(t, sent, 128<<20)
		require.LessOrEqual(t, sent, maxTraffic+machines*smallPart)
		require.Less(t, grown, 80<<20)
		for _, w := range []*writer{fleet[0], fleet[machines-1]} {
			require.Greater(t, len(textOf(logs, w.key)), bootlog.MaxSize)
		}
	})
}

func TestOnlyKeptLogsReachTheDisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	w := newWriter(t, &Logs{Dir: dir})
	w.log = "a secret that nobody knows\n"
	w.report("ended&status=1")
	w.destroy()
	require.NoDirExists(t, dir)
}

func TestLinesThatFoundTheDiskFullAreWrittenWhenTheMachineGoes(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	w := newWriter(t, &Logs{Keep: everyMachine, Dir: dir})
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	w.print("the result\n")
	require.NoError(t, os.Remove(dir))
	w.destroy()
	require.Equal(t, "the result\n", textOf(&Logs{Dir: dir}, key))
}

// A store that was emptied or restored gives its keys out again.
func TestAnotherMachineWithTheSameKeyBeginsANewLog(t *testing.T) {
	dir := t.TempDir()
	newWriter(t, &Logs{Keep: everyMachine, Dir: dir}).print("of the first machine\n")
	logs := &Logs{Keep: everyMachine, Dir: dir}
	b := backendWith(t, logs)
	require.NoError(t, b.Follow(t.Context(), p.FollowRequest{Key: key, Swactor: "b", Sink: p.BootstrapSink{Deliver: func(p.Observation) {}}}))
	_, answer := send(b, request(config.Credential(key), "agent=b&state=ready&log=4&log_cut=0"))
	require.Equal(t, "log 0 4", answer)
	(&writer{backend: b, key: key}).post("0", "new\n")
	require.Equal(t, "new\n", textOf(&Logs{Dir: dir}, key))
}
