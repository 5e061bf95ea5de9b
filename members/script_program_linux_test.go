//go:build scripts

package members

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	programs "github.com/swactor/provisioning/internal/supervise/program"
)

func shellWords(code string) []string { return []string{"sh", "-c", code} }

// serving notes each start with the given words, and runs until it is stopped.
func serving(words string) []string {
	return shellWords(`echo ` + words + ` >>"$OUT/starts"; exec sleep 600`)
}

// gate waits until the test creates the file "open".
const gate = `until test -e "$OUT/open" || test -e "$OUT/exit"; do sleep 0.1; done; `

func TestScript_AProgramChangesInPlace(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		offer := func(value, text string) string {
			return r.offer(programs.Definition{
				Command: serving(`$release $(cat conf) ${SWACTOR_FILES#$OUT}`), Env: map[string]string{"release": value},
				Setup: shellWords(`cat conf >>"$OUT/setups"`),
			}, tree{"conf": text})
		}
		first := offer("it's", "1")
		r.want(first)
		report := r.await("program", first)
		assert.Equal(t, first, report.Get("check"))
		assert.Empty(t, r.next().Get("started"), "it has no release")

		starts := ""
		for _, step := range []struct{ release, value, text string }{{"a", "it's", "1"}, {"b", "new", "1"}, {"c", "new", "2"}} {
			digest := offer(step.value, step.text)
			r.deploy(digest, step.release)
			starts += step.value + " " + step.text + " /work\n"
			r.awaitText("starts", starts)
			r.await("check", digest)
		}
		r.eventually("only one program is left", func() bool {
			entries, err := os.ReadDir(filepath.Join(r.dir, ".swactor-programs"))
			return err == nil && len(entries) == 3
		})

		// Without the service it starts what it ran last, and not what it has only fetched.
		fetched := offer("later", "3")
		r.want(fetched)
		r.await("program", fetched)
		r.answer("", true)
		require.NoError(t, os.RemoveAll(filepath.Join(r.dir, "work")))
		r.cutPower()
		r.awaitText("starts", starts+"new 2 /work\n")
		report = r.await("health", "passed")
		assert.Equal(t, []string{"c", fetched, "0"}, []string{report.Get("release"), report.Get("program"), report.Get("exits")})
		assert.Equal(t, "12", r.read("setups"))
	})
}

func TestScript_NewHooksNeedNoRestart(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		offer := func(check, change string) string {
			return r.offer(programs.Definition{
				Command: serving(`${SWACTOR_FILES#$OUT}`), Health: shellWords(`. "$SWACTOR_FILES/check"`), Change: shellWords(`. "$SWACTOR_FILES/change"`),
			}, tree{"check": check, "change": change})
		}
		old := offer(`test ! -e "$OUT/sick"`, "false")
		r.deploy(old, "a", "swactor_data=1")
		r.await("health", "passed")
		r.want(old, "version=2-b")
		r.eventually("the change fails", func() bool { return strings.Contains(r.read("log"), "the change command has failed") })

		mended := offer(gate, `echo ${PWD#$OUT} >>"$OUT/changes"`)
		r.want(mended, "version=2-b")
		r.await("applied", "2-b")
		assert.Equal(t, "/work\n", r.read("changes"))
		assert.Equal(t, "false", r.read("files/change"), "the command keeps its files")
		assert.Equal(t, old, r.await("health", "passed").Get("check"))
		r.write("sick", "")
		r.restartScript()
		assert.Equal(t, old, r.await("health", "failed").Get("check"))
		r.write("open", "")
		assert.Equal(t, mended, r.await("health", "passed").Get("check"))

		r.want(mended, "version=2-b", assign("swactor_leave", quoteAll(shellWords(`. "$SWACTOR_FILES/change"`))))
		r.await("handover", "done")
		assert.Equal(t, "/files\n", r.read("starts"))
	})
}

func TestScript_ReportsAChangeCommandThatKeepsFailing(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: serving("up"), Change: shellWords(
			`kind=log; [ ! -p /dev/stdout ] || kind=pipe; echo $kind >>"$OUT/tries"; echo cannot; echo 'reload & go' >&2; [ -e "$OUT/mended" ] || exit 9`)}, nil)
		r.deploy(digest, "a")
		r.await("health", "passed")
		r.want(digest, "version=2-b")
		report := r.await("change_failed", "1")
		assert.Equal(t, "cannot\nreload & go\n", report.Get("change_output"))
		assert.NotContains(t, r.read("tries"), "pipe")
		assert.GreaterOrEqual(t, strings.Count(r.read("log"), "reload & go"), 3)
		assert.NotContains(t, r.read("log"), "status 1")

		r.write("mended", "")
		report = r.await("applied", "2-b")
		assert.Empty(t, report.Get("change_failed")+report.Get("change_output"))

		// A keeper tries a new change command in this way.
		r.want(digest, "version=2-b.new")
		r.await("applied", "2-b.new")
	})
}

// The third try is the one whose output is reported. Here it leaves a daemon behind, which needs a file as its output.
func TestScript_AChangeCommandMayLeaveADaemonInAnyTry(t *testing.T) {
	for name, status := range map[string]string{"it succeeds": "0", "it fails": "9"} {
		t.Run(name, func(t *testing.T) {
			eachBareShell(t, func(t *testing.T, r *rig) {
				digest := r.offer(programs.Definition{Command: serving("up"), Change: shellWords(`echo >>"$OUT/tries"
					[ $(wc -l <"$OUT/tries") -eq 3 ] || exit 9
					{ while [ -e "$OUT/tries" ] && [ ! -e "$OUT/end" ]; do sleep 0.2; done
						kind=pipe; [ ! -f /dev/stdout ] || kind=file; echo $kind >"$OUT/daemon"; } &
					echo started; exit ` + status)}, nil)
				r.deploy(digest, "a")
				r.await("health", "passed")
				r.want(digest, "version=2-b")
				if status == "0" {
					r.await("applied", "2-b")
				} else {
					assert.Equal(t, "started\n", r.await("change_failed", "1").Get("change_output"))
				}
				r.write("end", "")
				r.awaitText("daemon", "file\n")
			})
		})
	}
}

func TestScript_ASetupIsTheBeginningOfItsTry(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		offer := func(setup string) string {
			return r.offer(programs.Definition{Command: serving("up"), Setup: shellWords(setup), Health: shellWords(`touch "$OUT/checked"`)}, nil)
		}
		r.deploy(offer("exit 7"), "fails")
		r.await("status", "7")

		r.deploy(offer(`trap 'echo term >>"$OUT/setups"; exit' TERM; echo hangs >>"$OUT/setups"; `+gate), "hangs")
		r.awaitText("setups", "hangs\n")
		r.deploy(offer(`echo slow >>"$OUT/setups"; `+gate), "slow")
		r.awaitText("setups", "hangs\nterm\nslow\n")
		r.cutPower()
		r.awaitText("setups", "hangs\nterm\nslow\nslow\n")
		r.await("setup", "1")
		r.restartScript()
		assert.Equal(t, "1", r.await("setup", "1").Get("running"))
		assert.NoFileExists(t, filepath.Join(r.dir, "checked"))

		r.write("open", "")
		assert.Empty(t, r.await("health", "passed").Get("setup"))
		assert.Equal(t, "up\n", r.read("starts"))
		assert.Equal(t, "hangs\nterm\nslow\nslow\n", r.read("setups"))
	})
}

func TestScript_ReportsWhileItStopsForARelease(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: shellWords(`trap '' TERM; echo up >>"$OUT/starts"; ` + gate)}, nil)
		r.deploy(digest, "a")
		r.awaitText("starts", "up\n")
		r.want(digest, "order=stop swactor_release=b swactor_grace=9000")
		assert.Equal(t, "a", r.await("stopping", "1").Get("release"))
		r.want(digest, "order=stop swactor_release=b swactor_grace=1")
		assert.Equal(t, "0", r.await("running", "").Get("exits"))
	})
}

func TestScript_TakesAProgramOnlyIfItIsWhole(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: serving("$(cat conf)")}, tree{"conf": "whole"})
		cutProgram, cutFiles := r.inject("program", sendHalf), r.inject("files", sendHalf)
		r.want(digest, "swactor_release=a")
		for _, awaitCut := range []func(){cutProgram, cutFiles} {
			awaitCut()
			awaitCut()
			assert.Empty(t, r.next().Get("failed"))
			r.depot.faults.Delete("program")
		}

		other := mustPack(t, tree{"conf": "other"}.fs())
		r.inject("files", func(w http.ResponseWriter, _ *http.Request, _ []byte) { w.Write(other.Bytes()) })
		assert.Contains(t, r.await("failed", "3").Get("transfer"), "does not have the digest")
		r.inject("files", func(w http.ResponseWriter, _ *http.Request, body []byte) { w.Write(body[:len(body)-4]) })
		r.eventually("gzip notices", func() bool { return strings.Contains(r.next().Get("transfer"), "gzip") })

		awaitStall := r.inject("files", stall)
		for _, interrupt := range []func(){r.cutPower, r.restartScript} {
			awaitStall()
			interrupt()
			assert.NotEmpty(t, r.next().Get("failed"))
		}
		awaitStall()
		r.want("unknown")
		assert.Empty(t, r.await("transfer", "the service does not have program=unknown").Get("program"))

		r.depot.faults.Clear()
		r.want(digest, "swactor_release=a")
		r.awaitText("starts", "whole\n")
		assert.Empty(t, r.next().Get("failed"))
	})
}

func TestScript_EveryEndDeliversTheOutputs(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: shellWords(`printf x >>"$SWACTOR_OUTPUTS/tries"; printf x >>"$OUT/starts"; ` + gate)}, nil)
		starts := ""
		start := func(run string) {
			starts += "x"
			r.deploy(digest, run, "swactor_outputs="+run, "next="+starts)
			r.awaitText("starts", starts)
			r.await("unsent", "1")
		}
		for _, end := range []func(){
			func() { r.want(digest, "order=stop") },
			r.cutPower,
			func() {
				require.NoError(t, r.agent.Process.Signal(syscall.SIGTERM))
				require.EqualError(t, r.agent.Wait(), "exit status 143")
				assert.Equal(t, starts, r.delivered("first/tries"))
				r.boot()
			},
		} {
			start("first")
			end()
			r.await("unsent", "")
			assert.Equal(t, starts, r.delivered("first/tries"))
		}
		assert.Contains(t, r.read("log"), "a note of the service")

		start("second")
		r.write(".swactor-outputs/large", strings.Repeat("x", 8<<20))
		awaitCut := r.inject("outputs", sendHalf)
		r.write("open", "")
		awaitCut()
		awaitCut()
		assert.Empty(t, r.await("cause", "exit").Get("failed"))
		r.inject("outputs", func(w http.ResponseWriter, request *http.Request, _ []byte) {
			request.Body.Read(make([]byte, 512))
			http.Error(w, "too large", http.StatusInsufficientStorage)
		})
		assert.Contains(t, r.await("failed", "3").Get("transfer"), "too large")
		r.want(digest, "next=later swactor_outputs=third")
		r.cutPower()
		assert.Equal(t, "exit", r.await("unsent", "1").Get("cause"))
		r.want(digest, "order=wait")
		r.depot.faults.Clear()
		assert.Empty(t, r.await("unsent", "").Get("failed"))
		assert.Equal(t, "x", r.delivered("second/tries"))
		assert.Equal(t, starts, r.read("starts"))
	})
}

// A task of provisiond delivers even if it has no results, and its image may have only sh, curl and coreutils.
func TestScript_DeliversNothingWithoutTar(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		require.NoError(t, os.WriteFile(filepath.Join(r.dir, "tar"), []byte("#!/bin/sh\nexit 127\n"), 0o755))
		delivery := outputs.Delivery{Dir: t.TempDir(), Group: "job", Run: "first"}
		r.inject("outputs", func(w http.ResponseWriter, request *http.Request, _ []byte) {
			if _, err := outputs.Receive(w, request, delivery); assert.NoError(t, err) {
				confirmDelivery(w, nil)
			}
		})
		digest := r.offer(programs.Definition{Command: shellWords(gate)}, nil)
		r.deploy(digest, "1", "swactor_outputs=first", "next=once")
		r.await("unsent", "1")
		r.write("open", "")
		assert.Empty(t, r.await("unsent", "").Get("failed"))
	})
}

// No interval ends here, so each step has to wake the script.
func TestScript_AFirstProgramWaitsForNoInterval(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: serving("up"), Setup: []string{"true"}}, tree{"conf": "1"})
		r.mu.Lock()
		r.lines += `pause=3600 founding=1; set_timer 3600; swactor_program=` + digest + ` swactor_release=${hooks_of:+a}` + "\n"
		r.mu.Unlock()
		r.awaitCount("release=a&health=passed", 1)
	})
}

func TestScript_AMachineOfAnEarlierReleaseNeverGoesBackToItsBoot(t *testing.T) {
	for release, membership := range map[string]Membership{"8c218144": "", "85e4f813": Quorum} {
		t.Run(release, func(t *testing.T) {
			p := &Program{Commands: Commands{Command: commandOf(`$(cat "$SWACTOR_FILES/conf") ${PWD##*/}`)}, Files: tree{"conf": "new"}.fs()}
			if membership == Quorum {
				p.Health = []string{"true"}
			}
			l := newLab(t, []Group{{ID: "db", Membership: membership, Program: p}}, []int{1}, []Commands{{Command: commandOf("old")}})
			l.release = release
			l.old.Store(true)
			l.run()
			db := l.awaitUp("db", 0, 0)
			l.await("it is armed", func() bool { return l.isArmed(db) })
			l.old.Store(false)
			l.reboot(db)
			l.await("it runs the program", func() bool { return slices.Contains(l.lines("db-0.starts"), "new home") })
			starts := len(l.lines("db-0.starts"))

			l.off.Store(true)
			l.reboot(db)
			if release == "8c218144" {
				require.False(t, l.bootsWithGuard(db), "it has its old copy")
				l.awaitUnanswered(db)
				assert.Len(t, l.lines("db-0.starts"), starts)
				l.off.Store(false)
			}
			assert.Equal(t, "new home", l.awaitLine("db-0.starts", starts+1))
		})
	}
}

func TestScript_AnotherUserInstallsAndDelivers(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("it needs root")
	}
	results := t.TempDir()
	p := &Program{
		Commands: Commands{Command: []string{"./job"}}, Setup: shellWords("id -un >user"),
		Files: tree{"job": "#!/bin/sh\n" + `cp user "$SWACTOR_OUTPUTS"; rm -rf ./*; cd "$SWACTOR_OUTPUTS"; echo late >locked; chmod 0 locked`}.fs(),
	}
	l := newLab(t, []Group{{ID: "job", Program: p, Task: &Task{MaxDuration: -1, Outputs: results}}}, []int{1}, []Commands{{}}, "PHONEHOME_USER", "nobody")
	require.NoError(t, os.Chmod(filepath.Dir(l.dir), 0o755))
	l.run()
	has := func(path, text string) func() bool {
		return func() bool {
			content, err := os.ReadFile(path)
			return err == nil && strings.Contains(string(content), text)
		}
	}
	l.await("what can be read arrives", has(results+"/job/latest/0/user", "nobody"))
	job := List(l.c, "job")[0]
	l.await("the delivery fails", has(l.pathOf(job, "home/log"), "not all outputs can be read"))
	require.NoError(t, os.Chmod(l.pathOf(job, "home/.swactor-outputs/locked"), 0o600))
	l.await("the rest arrives", has(results+"/job/latest/0/locked", "late"))
}

// Linux limits an argument or a variable to 128 KiB. The script is one if the Env of a group has the name "script".
func TestScript_FitsIntoAnArgument(t *testing.T) {
	assert.Less(t, len(script), 120<<10)
}
