//go:build scripts

// These tests play ordinary commands against the ways to end them, on the real scripts of this package and of members.

package phonehome

import (
	"fmt"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// trainer works until SIGTERM or SIGUSR1, and then needs a moment to save. It notes its life, and prints two numbered lines.
// Its child stands for one that loads data, without which it cannot save.
const trainer = `note() { echo "$1" >>"$OUT/life"; }
trap 'note term; [ "$DEAF" ] || ends=1' TERM
trap ends=1 USR1
for id in $(cat "$OUT/ids"); do ! grep -qs '^State:.[^Z]' /proc/$id/status || note beside-the-last; done
(trap '' ${SHARES_SIGNALS:-HUP}; exec sleep 1000) >/dev/null 2>&1 &
echo $$ $! >"$OUT/ids"
try=$(grep -c start "$OUT/life")
echo "try $try begins"; eval "$MISCHIEF"; note start
until [ "$ends" ]; do wait $! || kill -0 $! || exit; done
(trap '' TERM; sleep 0.2)
kill -0 $! && echo "try $try saves" && eval "$MISCHIEF" && note saved
[ -z "$SHARES_SIGNALS" ] || kill -9 $!`

const (
	train    = `sh -c "$TRAINER"`
	wholeTry = "swactor_rules='whole-try own-directory'\n"
)

// member is a machine that runs the script of members, with answers that the test chooses.
type member struct {
	*service
	rules  string
	answer atomic.Value // further lines
	report atomic.Value // the last one
	heard  atomic.Int64
	tries  int
	want   string // a pattern for the file life
}

// console lets a test run shell text inside the machine, as a person who has logged in.
const console = `mkdir -m 777 /run/out out && mount --bind out /run/out && export OUT=/run/out && (umask 0 && touch out/life out/ids) &&
mkfifo keys && { while read -r line; do eval "$line"; echo $? >>out/typed; done <>keys & } && `

func newMember(t *testing.T, image setting, user, rules string, commands members.Commands) *member {
	keeper, err := members.New(members.Group{ID: "w"})
	require.NoError(t, err)
	source := keeper.Handler(func(*http.Request) (p.ExternalKey, bool) { return p.ExternalKey{Node: "w-0"}, true })
	m := &member{rules: rules}
	m.answer.Store("order=wait")
	m.report.Store(url.Values{})
	image.prepare = console + image.prepare
	image.wrap = func(backend http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.URL.Path != "/members":
				backend.ServeHTTP(w, r)
			case !strings.HasPrefix(r.Header.Get("Authorization"), "Bearer "):
				w.WriteHeader(http.StatusUnauthorized)
			case r.PostFormValue("script") != "":
				source.ServeHTTP(w, r)
			default:
				fmt.Fprintf(w, "# members\npause=0.5\nversion=1-a\nswactor_grace=3600\n%s%s\n# end\n", m.rules, m.answer.Load())
				m.report.Store(r.PostForm)
				m.heard.Add(1)
			}
		})
	}
	image.plain = image.logs == nil // only that test damages the certificate
	boot := members.Boot(commands)
	boot.Env = map[string]string{"TRAINER": trainer, UserVariable: user}
	m.service = newServiceIn(t, image, boot)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("life: %q\nwant: %q\nreport: %v", m.life(), m.want, m.report.Load())
		}
	})
	return m
}

func shellCommand(text string) members.Commands {
	return members.Commands{Command: []string{"sh", "-c", `echo $$ >"$OUT/first"; ` + text}}
}

func (m *member) life() string { return m.read("../out/life") }

// succeeds runs a line in the machine's console.
func (m *member) succeeds(line string) bool {
	m.t.Helper()
	before := m.read("../out/typed")
	require.NoError(m.t, os.WriteFile(m.dir+"../keys", []byte(line+"\n"), 0))
	m.until(func() bool { return m.read("../out/typed") != before })
	return m.read("../out/typed") == before+"0\n"
}

func (m *member) do(line string) {
	m.t.Helper()
	require.True(m.t, m.succeeds(line), line)
}

// await returns the next report in which a field has a value.
func (m *member) await(field, value string) (report url.Values) {
	m.t.Helper()
	before := m.heard.Load()
	m.until(func() bool {
		isNew := m.heard.Load() > before
		report = m.report.Load().(url.Values)
		return isNew && report.Get(field) == value
	})
	return report
}

// expect waits until the trainer has noted just these further events.
func (m *member) expect(events string) {
	m.t.Helper()
	m.want += events
	pattern := regexp.MustCompile("^" + m.want + "$")
	m.until(func() bool { return pattern.MatchString(m.life()) })
}

// begin starts one try, without the rest that follows an exit.
func (m *member) begin(inRound bool) {
	m.t.Helper()
	m.tries++
	round := ""
	if inRound {
		round = fmt.Sprint(m.tries, "-a")
	}
	m.answer.Store("order=run rest=0 next=" + round)
	m.expect("start\n")
	m.answer.Store("order=wait")
	m.await("running", "1")
}

const (
	finishTrainer = `read id _ <out/ids; kill -USR1 $id`
	trainerIsGone = `(for id in $(cat out/ids); do ! grep -s '^State:.[^Z]' /proc/$id/status || exit; done)`
	readScripts   = `{ read loop; read script; read relay; } <home/.swactor-loop; `
	// shutDown does what the unit does, which only a guest can try.
	shutDown = readScripts + `true >/run/phonehome.shutdown; kill -TERM -$script; kill $script; true`
)

// killScript returns once another script has adopted the command.
func (m *member) killScript() {
	m.t.Helper()
	m.do(readScripts + "kill -9 $script")
	m.await("running", "1") // this report may have been on its way
	m.await("running", "1")
	require.Contains(m.t, m.read("log"), "the script that runs the command has died")
}

// inEachImage plays dash as root, and in the full form also the other shells and another user.
func inEachImage(t *testing.T, test func(t *testing.T, image setting, user string)) {
	needRoot(t)
	t.Parallel()
	images := [][2]string{{"dash", "root"}, {"bash", "daemon"}, {"busybox", "daemon"}, {"dash", "daemon"}, {"bash", "root"}, {"busybox", "root"}}
	images = images[:verify.Target(len(images), 1)]
	verify.Note(t, "pairs of a shell and a user", len(images))
	for _, image := range images {
		t.Run(image[0]+" as "+image[1], func(t *testing.T) { test(t, imageWith(t, image[0]), image[1]) })
	}
}

// In each cell the command runs once, gets one SIGTERM, can save, leaves nothing, and loses no line.
func TestEachCommandMeetsEachEnd(t *testing.T) {
	commands := map[string]string{
		"exec":               "exec " + train,
		"a list":             train + "; true",
		"a pipe":             train + " 2>&1 | tee train.log; true",
		"under timeout":      "SHARES_SIGNALS=TERM timeout 1000 " + train + "; true",
		"a launcher":         `env -i "PATH=$PATH" "OUT=$OUT" setsid ` + train + " & wait",
		"a trap that waits":  "trap 'kill $!; wait' TERM; " + train + " & wait",
		"deaf":               "export DEAF=1; exec " + train,
		"tidy":               `export MISCHIEF='test work = "${PWD##*/}" && rm -rf ./* ./.[a-z]* && mkdir log header ca'; exec ` + train,
		"writes /dev/stderr": `export MISCHIEF='echo warning >/dev/stderr || exit'; exec ` + train,
	}
	inEachImage(t, func(t *testing.T, image setting, user string) {
		var runs sync.WaitGroup
		defer runs.Wait()
		for name, command := range commands {
			runs.Go(func() {
				t.Run(name, func(t *testing.T) { meetEachEnd(newMember(t, image, user, wholeTry, shellCommand(command)), command) })
			})
		}
	})
}

func meetEachEnd(m *member, command string) {
	isDeaf, term := strings.Contains(command, "DEAF"), "term\n"
	if strings.Contains(command, "timeout") {
		term = "(term\n){1,2}" // GNU's signals its child, and then its process group
	}
	saves := func() {
		m.t.Helper()
		if !isDeaf {
			m.expect(term + "saved\n")
			return
		}
		m.expect(term)
		m.do(finishTrainer)
		m.expect("saved\n")
	}
	ends := func(cause string) url.Values {
		m.t.Helper()
		report := m.await("running", "")
		require.Equal(m.t, cause, report.Get("cause"))
		m.do(trainerIsGone)
		return report
	}

	m.t.Log("a restart")
	m.begin(false)
	m.answer.Store("order=stop")
	saves()
	ends("")

	m.t.Log("the end of a round")
	m.begin(true)
	m.answer.Store("order=stop")
	saves()
	ends("")

	m.t.Log("a killed script, and an exit")
	m.begin(true)
	m.killScript()
	m.do(finishTrainer)
	m.expect("saved\n")
	require.Equal(m.t, "0", ends("exit").Get("status"))

	if !strings.Contains(command, "exec") {
		m.t.Log("a killed first process")
		m.begin(true)
		m.do("kill -9 $(cat out/first)")
		saves()
		require.Equal(m.t, "137", ends("exit").Get("status"))
	}

	m.t.Log("a shutdown")
	m.begin(true)
	m.do(shutDown)
	saves()
	ends("reboot") // the system does not go down, so the script comes back
	m.do("rm /run/phonehome.shutdown")

	m.t.Log("a drain")
	m.begin(false)
	m.retire()
	saves()
	m.until(m.gone)
	m.do(trainerIsGone)
	m.expect("")
	require.Nil(m.t, m.failure.Load())
	for try := range m.tries {
		require.Regexp(m.t, fmt.Sprintf("(?sm)^try %d begins$.*^try %[1]d saves$", try), m.read("log"))
	}
}

// The answer itself sends the signal, after the script has dropped the last rules and before it has the new ones.
func TestAShutdownInTheMiddleOfAnAnswerKeepsTheRules(t *testing.T) {
	const signal = `! rm "$OUT/now" 2>/dev/null || kill $$` + "\n"
	inEachImage(t, func(t *testing.T, image setting, user string) {
		m := newMember(t, image, user, signal+wholeTry, shellCommand("exec "+train))
		m.begin(true)
		m.do("true >/run/phonehome.shutdown; true >out/now")
		m.await("cause", "reboot")
		require.Equal(t, "start\nterm\nsaved\n", m.life())
	})
}

func TestATryThatIgnoresSIGTERMIsKilledWhole(t *testing.T) {
	inEachImage(t, func(t *testing.T, image setting, user string) {
		m := newMember(t, image, user, wholeTry+"swactor_shutdown=3\n", shellCommand("(DEAF=1 setsid "+train+" &); exec sleep 1000"))
		m.begin(true)
		m.answer.Store("order=stop")
		m.expect("term\n")
		m.killScript() // which repeats no signal
		m.answer.Store("order=stop swactor_grace=1")
		m.await("running", "")
		m.do(trainerIsGone)

		m.begin(true)
		m.do(shutDown)
		m.await("cause", "reboot")
		m.do(trainerIsGone)
		require.Contains(t, m.read("log"), "has not stopped within 3 seconds")
	})
}

// Neither saves before the other has had its signal.
func TestWorkersThatWaitForEachOtherSave(t *testing.T) {
	const pair = `for i in 1 2; do sh -c 'trap "touch term$0; until [ -e term$((3 - $0)) ]; do sleep 0.3; done; echo saved >>$OUT/life; exit" TERM
		touch up$0; sleep 1000 & wait' $i & done; until [ -e up1 ] && [ -e up2 ]; do sleep 0.1; done; echo start >>$OUT/life; wait`
	inEachImage(t, func(t *testing.T, image setting, user string) {
		m := newMember(t, image, user, wholeTry, shellCommand(pair))
		m.begin(false)
		m.answer.Store("order=stop")
		m.expect("saved\nsaved\n")
	})
}

// One stranger has another stamp. Two share a session, whose leader is gone, with a job that has got the stamp of the try.
func TestNoStrangerGetsASignal(t *testing.T) {
	inEachImage(t, func(t *testing.T, image setting, user string) {
		m := newMember(t, image, user, wholeTry, shellCommand(`ulimit -m >>"$OUT/stamps"; exec `+train))
		m.begin(false)
		m.do(`read stamp <out/stamps; setsid sh -c 'for limit in unlimited $(($0 + 1)) $(($0 - 1)) $0; do ulimit -S -m $limit; ` +
			`sleep 1000 & [ $limit = $0 ] || echo $! >>out/strangers; done' $stamp`)
		m.answer.Store("order=stop")
		m.expect("term\nsaved\n")
		m.await("running", "")
		m.begin(false)
		m.retire()
		m.until(m.gone)
		require.Len(t, strings.Fields(m.read("../out/strangers")), 3)
		m.do(`(for id in $(cat out/strangers); do grep '^State:.S' /proc/$id/status || exit; done)`)
		stamps := strings.Fields(m.read("../out/stamps"))
		require.NotEqual(t, stamps[0], stamps[1])
	})
}

func TestACommandOutlastsEachProcessOfTheScripts(t *testing.T) {
	const wipes = `[ "$PWD" = "$PHONEHOME" ] && [ ! -e .started ] || exit; rm -rf ./* ./.[a-z]*; echo x >header; mkdir ca; exec `
	inEachImage(t, func(t *testing.T, image setting, user string) {
		image.logs = &Logs{Keep: everyMachine}
		m := newMember(t, image, user, "", shellCommand(wipes+train))
		m.begin(false)
		for _, victim := range []string{"$script", "$loop", "$(cut -d ' ' -f 4 /proc/$loop/stat)", "$loop $script", "$relay $(cat /proc/$relay/task/*/children)"} {
			m.awaitReports()
			m.await("running", "1")
			m.do(readScripts + "kill -9 " + victim)
			m.await("running", "1")
			m.awaitReports()
		}
		m.retire()
		m.expect("term\nsaved\n")
		m.until(m.gone)
		require.Nil(t, m.failure.Load())
		require.Regexp(t, "(?s)try 0 begins\n.*the loop has died.*try 0 saves\n", m.output(image.logs))
	})
}

func TestACheckThatHangsIsEndedWhole(t *testing.T) {
	commands := shellCommand("echo start >>$OUT/life; exec sleep 1000")
	commands.Health = []string{"sh", "-c", `mkdir once || exit 0; echo stuck; (setsid sleep 1000 & echo $! >>$OUT/ids)
		sleep 1000 | cat & echo $! $$ >>$OUT/ids; wait`}
	inEachImage(t, func(t *testing.T, image setting, user string) {
		m := newMember(t, image, user, wholeTry, commands)
		m.begin(false)
		m.await("health", "passed")
		require.Len(t, strings.Fields(m.read("../out/ids")), 3)
		m.do(trainerIsGone)
		m.expect("")
	})
}

// Node.js writes like this dd, and drops the rest when it exits. The relay stands still, as if it had not got the CPU yet.
func TestABurstOfOutputNeedsNoReader(t *testing.T) {
	needRoot(t)
	t.Parallel()
	const burst = `seq 150000 >rows; until read relay <.swactor-relay; do sleep 0.1; done
		kill -STOP $relay; dd if=rows bs=1M oflag=nonblock status=none; kill -CONT $relay; exit 9`
	image := setting{prepare: "true", logs: &Logs{Keep: everyMachine}} // with all tools of this computer
	s := newServiceIn(t, image, script(burst))
	s.until(s.gone)
	require.True(t, strings.HasSuffix(s.output(image.logs), "\n149999\n150000\n"), "the last rows have arrived")
}

// This is the advice of docs/tasks.md for a larger burst, and for fsync.
func TestACommandCanWriteToTheLogItself(t *testing.T) {
	const burst = `seq 300000 >rows; echo start >>$OUT/life
		dd if=rows bs=4M oflag=nonblock conv=fsync status=none >>"$PHONEHOME/log" 2>&1 && echo saved >>$OUT/life; exec sleep 1000`
	needRoot(t)
	t.Parallel()
	image := setting{prepare: "true", logs: &Logs{Keep: everyMachine, Dir: t.TempDir()}}
	m := newMember(t, image, "daemon", "", shellCommand(burst))
	m.answer.Store("order=run")
	m.expect("start\nsaved\n")
	m.retire()
	m.until(m.gone)
	require.True(t, strings.Contains(m.output(image.logs), m.read("rows")), "all rows have arrived")
}

func TestOutputThatAFullDiskLosesIsMarked(t *testing.T) {
	inEachImage(t, func(t *testing.T, image setting, _ string) {
		image.prepare = `mkdir /run/disk && mount -t tmpfs -o size=1m tmpfs /run/disk && export PHONEHOME=/run/disk/home && ` + image.prepare
		image.logs = &Logs{Keep: everyMachine}
		s := newServiceIn(t, image, script(`cat /dev/zero >large; head -c 400000 /dev/zero | od -v; rm large; echo the last line; exit 9`))
		s.until(s.gone)
		require.Regexp(t, "(?s)the disk is full, so some output is lost\n.*the disk is full, so some output is lost\n.*the last line\n$", s.output(image.logs))
	})
}
