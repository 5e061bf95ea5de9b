//go:build scripts

package members

import (
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	programs "github.com/swactor/provisioning/internal/supervise/program"
	"github.com/swactor/provisioning/members/internal/group"
	"github.com/swactor/provisioning/members/internal/machine"
)

// Like npm ci, the setup begins by deleting what the last one has built.
func TestScript_AnUndoRepeatsTheSetup(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		offer := func(rest string) string {
			return r.offer(programs.Definition{Command: serving("$(cat deps)"), Setup: shellWords("echo none >deps; " + rest)}, nil)
		}
		good := offer(`printf x >>"$OUT/setups"; test ! -e "$OUT/offline" && echo good >deps`)
		r.deploy(good, "a")
		r.awaitText("starts", "good\n")
		r.deploy(offer("exit 7"), "b")
		assert.Equal(t, "7", r.await("setup_failed", "1").Get("status"))
		r.deploy(good, "c")
		r.awaitText("starts", "good\ngood\n")

		r.deploy(offer(`printf x >>"$OUT/hangs"; `+gate), "d")
		r.awaitText("hangs", "x")
		r.cutPower()
		r.write("offline", "")
		r.deploy(good, "e")
		assert.Equal(t, "1", r.await("health", "passed").Get("setup_waived"))
		r.cutPower()
		r.awaitText("starts", "good\ngood\nnone\nnone\n")
		assert.Equal(t, "1", r.await("health", "passed").Get("setup_waived"))
		assert.Equal(t, "xxx", r.read("setups"), "the check has accepted it")

		r.deploy(offer("true"), "f")
		assert.Empty(t, r.await("health", "passed").Get("setup_waived"))
	})
}

func TestScript_ASetupFollowsItsInputs(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		var digest, starts, inputs, rules string
		secret := "one"
		want := func(more string) {
			r.want(digest, assign("swactor_inputs", inputs), "secrets=TOKEN="+secret, rules, more)
		}
		awaitStart := func(built string) {
			t.Helper()
			starts += built + "\n"
			r.awaitText("starts", starts)
			r.await("health", "passed")
		}
		deploy := func(release, version, level string) {
			digest = r.offer(programs.Definition{Command: serving("$(cat built)"), Setup: shellWords("echo $VERSION $LEVEL $TOKEN >built"),
				Env: map[string]string{"VERSION": version, "LEVEL": level}}, nil)
			want("swactor_release=" + release + `; [ -z "$pid" ] || [ "$release" = "$swactor_release" ] || order=stop`)
		}
		deploy("a", "1", "info")
		awaitStart("1 info one")
		inputs = "TOKEN"
		deploy("b", "1", "debug")
		awaitStart("1 info one")
		inputs = "TOKEN VERSION" // in the same edit
		deploy("c", "it's", "debug")
		awaitStart("it's debug one")

		secret = "two"
		want("")
		r.cutPower()
		awaitStart("it's debug one")
		deploy("d", "it's", "debug")
		awaitStart("it's debug two")
		assert.Regexp(t, `^TOKEN=\w{64}\nVERSION=\w{64}\n$`, r.read(".swactor-inputs"))

		inputs, rules = "TOKEN", `swactor_rules="$swactor_rules all-inputs"`
		deploy("e", "3", "debug")
		awaitStart("3 debug two") // the machine has kept the name
	})
}

// lockApt takes the lock that the script gets as apt_locks=lock.
func (r *rig) lockApt(t *testing.T) (release func()) {
	lock, err := os.Create(filepath.Join(r.dir, "lock"))
	require.NoError(t, err)
	require.NoError(t, syscall.FcntlFlock(lock.Fd(), syscall.F_SETLK, &syscall.Flock_t{Type: syscall.F_WRLCK}))
	return func() { assert.NoError(t, lock.Close()) }
}

func TestScript_ASetupWaitsForABusyApt(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		release := r.lockApt(t)
		d := programs.Definition{Command: serving("up"), Setup: shellWords(`echo $DEBIAN_FRONTEND $(cat "$APT_CONFIG") >>"$OUT/setups"; test -e "$OUT/open"`)}
		r.deploy(r.offer(d, nil), "a", "apt_locks='missing lock'")
		r.eventually("it waits", func() bool { return strings.Contains(r.read("log"), "apt is locked") })
		r.write("open", "")
		release()
		assert.Equal(t, "0", r.await("health", "passed").Get("exits"))

		d.Env = map[string]string{"DEBIAN_FRONTEND": "teletype", "APT_CONFIG": "/dev/null"}
		r.deploy(r.offer(d, tree{"new": "files"}), "b")
		r.awaitText("setups", "noninteractive DPkg::Lock::Timeout \"1800\";\nteletype\n")
	})
}

func TestScript_ASetupThatFailsBesideABusyAptRunsOnce(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		d := programs.Definition{Command: serving("up"), Setup: shellWords(`echo migrate >>"$OUT/setups"; until [ -e "$OUT/open" ]; do sleep 0.1; done; exit 3`)}
		r.deploy(r.offer(d, nil), "a", "apt_locks=lock next=1")
		r.awaitText("setups", "migrate\n")
		defer r.lockApt(t)()
		r.write("open", "")
		assert.Equal(t, "3", r.await("exits", "1").Get("status"))
		assert.Equal(t, "migrate\n", r.read("setups"))
	})
}

func TestScript_AFounderStaysOneUntilItsCommandStarts(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		digest := r.offer(programs.Definition{Command: serving("$SWACTOR_FOUNDING"), Health: []string{"false"},
			Setup: shellWords(`printf $SWACTOR_FOUNDING >>"$OUT/setups"; ` + gate)}, nil)
		r.deploy(digest, "a", "founding=1")
		r.awaitText("setups", "1")
		r.want(digest, "founding=0")
		r.cutPower()
		r.awaitText("setups", "11")
		r.write("open", "")
		r.awaitText("starts", "1\n")
		r.cutPower()
		r.awaitText("starts", "1\n0\n")
	})
}

func TestScript_AHookFindsWhatTheSetupHasBuilt(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		offer := func(name string) string {
			return r.offer(programs.Definition{Command: serving("up"),
				Setup:  shellWords(`cd "$SWACTOR_FILES/my app" && rm -f *.o && mkdir -p .venv && touch .venv/ping ` + name + ".o"),
				Health: shellWords(`cd "$SWACTOR_FILES/my app" && test -e .venv/ping && echo * >>"$OUT/seen-` + name + `"`),
			}, tree{"my app/" + name: "shipped"})
		}
		awaitSeen := func(name, files string) {
			r.eventually("the check sees "+files, func() bool { return strings.HasSuffix("\n"+r.read("seen-"+name), "\n"+files+"\n") })
		}
		r.deploy(offer("a"), "a", "swactor_data=1")
		awaitSeen("a", "a a.o")
		r.want(offer("b"))
		awaitSeen("b", "a.o b")
		r.deploy(offer("b"), "b")
		awaitSeen("b", "b b.o")
	})
}

func TestScript_AChangeCommandCanWaitForItsTurn(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		const inTurn = `swactor_rules="$swactor_rules change-in-turn"`
		offer := func(hook, template string) string {
			return r.offer(programs.Definition{Command: serving("up"), Change: shellWords(`echo ` + hook + ` $(cat "$SWACTOR_FILES/template") >"$OUT/conf"`)},
				tree{"template": template})
		}
		version := ""
		render := func(digest, rule string) string {
			r.want(digest, rule, "version=$have")
			r.await("program", digest)
			version += "2"
			r.want(digest, rule, "version="+version)
			return r.await("applied", version).Get("kept_change") + r.read("conf")
		}
		r.deploy(offer("a", "old"), "a")
		assert.Equal(t, "b old\n", render(offer("b", "old"), inTurn), "no command restarts for that")
		assert.Equal(t, "1b old\n", render(offer("c", "new"), inTurn))
		r.cutPower()
		assert.Equal(t, "1b old\n", render(offer("c", "new"), inTurn))
		assert.Equal(t, "c new\n", render(offer("c", "new"), ""))
		r.deploy(offer("d", "new"), "b", inTurn)
		assert.Equal(t, "d new\n", render(offer("d", "new"), inTurn))
	})
}

func TestScript_CollectsOnlyWhatThePatternsName(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		files, patterns := tree{"my results/same": "1", "my results/edited": "1"}, []string{"my results", "*.pt", "*/edited", "ckpt", ".*", "absent", "many/*"}
		d, missing := outputs.Delivery{Dir: t.TempDir(), Group: "job", Run: "1"}, make(chan []string, 100)
		shipped := mustPack(t, files.fs()).Sums()
		r.inject("outputs", func(w http.ResponseWriter, request *http.Request, _ []byte) {
			d := d
			d.Collection = &outputs.Collection{Patterns: patterns, WorkDir: request.URL.Query().Get("work"), Shipped: shipped}
			receipt, err := outputs.Receive(w, request, d)
			assert.NoError(t, err)
			gaps, err := outputs.Gaps(d)
			assert.NoError(t, err)
			missing <- append(receipt.LeftOut, gaps...)
			confirmDelivery(w, nil)
		})
		r.deploy(r.offer(programs.Definition{Command: shellWords(`
			mkdir many "$OUT/disk"; for n in $(seq 101); do : >many/$n; done
			for name in token "my results/edited" ./-a.pt 'b\n.pt' .hidden "$OUT/disk/w" "$SWACTOR_OUTPUTS/log"; do printf 2 >"$name"; done
			ln -s "$OUT/disk" ckpt; ln -s "$OUT/disk/w" best.pt; ln -s nowhere gone.pt; ln -s "$PWD/token" "$OUT/disk" "my results"
			ln -s ../token "my results/near"; ln -s edited "my results/inner"; ln -s "$OUT/disk/w" "$SWACTOR_OUTPUTS/-far one"
			ln -s "$PWD/ckpt" "$SWACTOR_OUTPUTS"; ln -s "$SWACTOR_OUTPUTS/log" "$SWACTOR_OUTPUTS/last"`)}, files),
			"a", "swactor_outputs=1 next=1", assign("swactor_collect", quoteAll(patterns)))
		r.await("unsent", "")
		assert.Equal(t, []string{`"my results/disk": the link could lead out of what is delivered`, `"absent": no new or changed file matches it`,
			`"gone.pt": the link leads nowhere`}, <-missing)

		byContent, share := make(map[string][]string), os.DirFS(d.Dir+"/job/1/0")
		require.NoError(t, fs.WalkDir(share, ".", func(name string, _ fs.DirEntry, err error) error {
			if content, err := fs.ReadFile(share, name); err == nil {
				byContent[string(content)] = append(byContent[string(content)], name)
			}
			return err
		}))
		assert.Len(t, byContent[""], 101)
		delete(byContent, "")
		assert.Equal(t, map[string][]string{"2": {"-a.pt", "-far one", ".hidden", `b\n.pt`, "best.pt", "ckpt/w", "last", "log",
			"my results/edited", "my results/inner", "my results/near", "my results/token"}}, byContent)
		for _, link := range []string{"last", "my results/inner"} {
			_, err := fs.ReadLink(share, link)
			assert.NoError(t, err, "a copy would count twice towards the limit")
		}
	})
}

func TestScript_DeliversNoFileOfAnEarlierRun(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		patterns, dir, named := []string{"*.pt", "r"}, t.TempDir(), make(chan string, 100)
		keeper := &transfers{base: &base{View: new(group.View)}}
		keeper.Collect, keeper.Own = patterns, &group.Packed{RunDigest: "other"}
		r.inject("outputs", func(w http.ResponseWriter, request *http.Request, _ []byte) {
			query := request.URL.Query()
			d := outputs.Delivery{Dir: dir, Group: "job", Run: query.Get("outputs"), Collection: keeper.collectionOf(query, new(machine.Report))}
			receipt, err := outputs.Receive(w, request, d)
			assert.NoError(t, err)
			named <- strings.Join(receipt.Leftovers, "; ")
			confirmDelivery(w, nil)
		})
		run := func(name, command string) string {
			r.deploy(r.offer(programs.Definition{Command: shellWords(command)}, tree{"main": name}),
				"release"+name, "swactor_outputs="+name+" next="+name, assign("swactor_collect", quoteAll(patterns)))
			r.await("unsent", "")
			return <-named
		}
		assert.Empty(t, run("1", "mkdir r; touch -t 202001010000 old.pt both.pt; touch r/recent"))
		assert.Equal(t, `"old.pt", "r/recent": left out, because an earlier run on the same machine has written that`,
			run("2", "touch both.pt new.pt; cp -p old.pt r/copied"))
		files, err := filepath.Glob(dir + "/job/2/0/*.pt")
		require.NoError(t, err)
		assert.Equal(t, []string{dir + "/job/2/0/both.pt", dir + "/job/2/0/new.pt"}, files)
		assert.FileExists(t, dir+"/job/2/0/r/copied")
		assert.NoFileExists(t, dir+"/job/2/0/r/recent")

		// After a typo in a pattern, the next run may find its work done. No other directory has those results.
		patterns = []string{"r", "modle"}
		run("3", "touch model")
		patterns = []string{"r", "model"}
		assert.Contains(t, run("4", "true"), `"model": what has arrived is older than this run`)
		assert.FileExists(t, dir+"/job/4/0/model")
		assert.NoFileExists(t, dir+"/job/4/0/r/recent")
		run("5", "true")
		assert.NoFileExists(t, dir+"/job/5/0/model")
	})
}

func TestScript_ReportsOutputsThatNobodyTakes(t *testing.T) {
	eachBareShell(t, func(t *testing.T, r *rig) {
		run := func(number, command string) string {
			r.deploy(r.offer(programs.Definition{Command: shellWords(command)}, nil), "release"+number, "swactor_rules=watched-outputs next="+number)
			report := r.await("exits", number)
			assert.Equal(t, "0", report.Get("status"))
			return report.Get("written") + report.Get("untaken")
		}
		assert.Equal(t, "11", run("1", `touch "${SWACTOR_OUTPUTS:?}/.model"`))
		assert.Empty(t, run("2", `mkdir "${SWACTOR_OUTPUTS:?}/logs"`), "the next run has no file")
	})
}
