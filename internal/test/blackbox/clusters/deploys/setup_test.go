package deploys

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func withSetup(g clusters.Group, setup ...string) clusters.Group {
	g.Members.Program.Setup = setup
	return g
}

// concernTexts returns all that the keeper says about a group now.
func (w *world) concernTexts(id provisioning.NodeGroupID) string {
	c, err := w.Get("c")
	require.NoError(w.T, err)
	keeper, _ := core.As[core.Members](c.Controller.Tenant(id))
	return fmt.Sprint(members.Concerns(c.Controller, id), keeper.Outline(c.Controller).Warnings)
}

func (w *world) cutPowerOf(p *process) {
	require.True(w.T, w.Machines.PowerOff(p.Key) && w.Machines.PowerOn(p.Key))
}

func (w *world) fileOf(p *process, name string) string {
	data, err := w.Machines.ReadFile(p.Key, name)
	require.NoError(w.T, err)
	return string(data)
}

// installs deletes what the last setup has built, and builds $VERSION if rest succeeds.
func installs(rest command) command {
	return func(ctx context.Context, p *process) bool {
		return p.WriteFile("deps", nil) == nil && rest(ctx, p) && p.WriteFile("deps", []byte(p.Env["VERSION"])) == nil
	}
}

func installing(version string) groups {
	g := withSetup(group(1, "serve", clusterworld.Quorum), "install")
	g.Members.Program.Env, g.Members.Program.SetupInputs = map[string]string{"VERSION": version}, []string{"VERSION"}
	return groups{"db": g}
}

// serverWith returns a plain group, in which each variable is an input of the setup.
func serverWith(variables map[string]string) groups {
	g := withSetup(servers(1, "serve"), "install")
	g.Members.Program.Env = variables
	return groups{"db": g}
}

func TestAnUndoneSetupLeavesWhatANewMachineWouldHave(t *testing.T) {
	for end, newSetup := range map[string]command{"fails": fails, "hangs": takes(time.Hour), "succeeds": succeeds} {
		for _, cut := range []string{"never", "before the undo", "in the undo"} {
			t.Run(end+", power cut "+cut, func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.define("install", installs(func(ctx context.Context, p *process) bool {
						if p.Env["VERSION"] == "2" {
							return newSetup(ctx, p)
						}
						return takes(2*time.Minute)(ctx, p)
					}))
					w.settle(installing("1"))
					w.apply(installing("2"))
					p := w.awaitStart("install", 2, time.Hour)
					if cut == "before the undo" {
						w.cutPowerOf(p)
					}
					w.apply(installing("1"))
					if time.Sleep(90 * time.Second); cut == "in the undo" {
						require.Empty(t, w.fileOf(p, "deps"))
						w.cutPowerOf(p)
					}
					time.Sleep(5 * time.Minute)
					w.wait()
					require.Equal(t, "1", w.fileOf(p, "deps"))
				})
			})
		}
	}
}

func TestASetupThatFailsInAnUndoIsWaivedWithAWarning(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", succeeds)
		w.settle(installing("1"))
		w.define("install", fails)
		w.apply(installing("2"))
		w.awaitStart("install", 3, time.Hour)
		require.Len(t, w.started("serve"), 1)
		w.apply(installing("1"))
		w.awaitStart("serve", 2, time.Minute)
		time.Sleep(time.Minute)
		w.wait()
		require.Contains(t, w.concernTexts("db"), "The setup of db-0 has failed when it was repeated")
	})
}

func TestEachChangeOfAVariableRepeatsTheSetupUnlessItsInputsAreListed(t *testing.T) {
	type env = map[string]string
	for name, c := range map[string]struct {
		inputs []string
		setups []int // after each deploy
	}{
		"by default": {nil, []int{1, 2, 3, 4, 5}},
		"one":        {[]string{"A"}, []int{1, 2, 2, 2, 3}},
		"none":       {[]string{}, []int{1, 1, 1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.define("install", succeeds)
				for i, variables := range []env{{"A": "1"}, {"A": "2"}, {"A": "2", "B": ""}, {"A": "2"}, nil} {
					g := withSetup(servers(1, "serve"), "install")
					g.Members.Program.Env, g.Members.Program.SetupInputs = variables, c.inputs
					w.settle(groups{"app": g})
					w.Start()
					time.Sleep(time.Minute)
					require.Len(t, w.started("install"), c.setups[i], variables)
				}
			})
		})
	}
}

// The service has forgotten the program with that variable by the time of the undo.
func TestTheUndoOfANewVariableRepeatsTheSetup(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", installs(succeeds))
		w.settle(serverWith(nil))
		w.apply(serverWith(map[string]string{"VERSION": "2"}))
		p := w.awaitStart("serve", 2, time.Hour)
		require.Equal(t, "2", w.fileOf(p, "deps"))
		w.settle(serverWith(nil))
		require.Empty(t, w.fileOf(p, "deps"))
	})
}

func TestAVariableRepeatsNoSetupOfAQuorumByDefault(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", succeeds)
		for _, version := range []string{"1", "2"} {
			all := installing(version)
			all["db"].Members.Program.SetupInputs = nil
			w.settle(all)
		}
		require.Len(t, w.started("serve"), 2)
		require.Len(t, w.started("install"), 1)
	})
}

func TestInputsThatBeginToCountRunNothingAgain(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", succeeds)
		before := installing("1")
		before["db"].Members.Program.SetupInputs = []string{} // the machine gets the answers of an earlier release
		w.settle(before)
		w.settle(installing("1"))
		require.Len(t, w.started("serve"), 1)
		require.NoError(t, members.Restart(t.Context(), w.wait(), "db"))
		w.awaitStart("serve", 2, time.Hour)
		require.Len(t, w.started("install"), 1)
	})
}

func TestASecretRepeatsASetupOnlyInARestart(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		rotate := func(token string) {
			w.Config.Secrets = func(context.Context, string, provisioning.NodeGroupID) (map[string]string, error) {
				return map[string]string{"TOKEN": token}, nil
			}
			w.Start()
		}
		rotate("first-token")
		w.define("install", succeeds)
		all := serverWith(map[string]string{"VERSION": "1"})
		w.settle(all)
		all["db"].Members.Program.SetupInputs = []string{"TOKEN"}
		w.settle(all)
		all["db"].Members.Program.SetupInputs = nil
		w.settle(all)
		require.Len(t, w.started("serve"), 1)

		rotate("second-token")
		w.cutPowerOf(w.started("serve")[0])
		require.Equal(t, "second-token", w.awaitStart("serve", 2, time.Hour).Env["TOKEN"])
		require.Len(t, w.started("install"), 1)
		for starts := 3; starts <= 4; starts++ {
			time.Sleep(time.Minute)
			require.NoError(t, members.Restart(t.Context(), w.wait(), "db"))
			w.awaitStart("serve", starts, time.Hour)
			require.Len(t, w.started("install"), 2)
		}
	})
}

func TestAFounderStaysOneThroughItsSetup(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("install", func(ctx context.Context, p *process) bool {
			return takes(time.Duration(1+2*p.Spec.Index)*time.Minute)(ctx, p)
		})
		w.apply(groups{"db": withSetup(group(3, "serve", clusterworld.Quorum), "install")})
		w.awaitStart("serve", 2, time.Hour)
		for _, p := range w.started("install") {
			if p.Spec.Index == 2 {
				w.cutPowerOf(p)
			}
		}
		w.awaitStart("serve", 3, time.Hour)
		require.Len(t, w.started("install"), 4)
		for _, p := range w.started("serve") {
			require.Equal(t, "1", p.Env["SWACTOR_FOUNDING"], p.Key.Node)
		}
	})
}

func trainingJob(task members.Task) clusters.Group {
	g := group(1, "train", members.Group{Task: &task})
	g.Members.Program.Health = nil
	return g
}

// jobResult waits for the task "job", which may fail.
func (w *world) jobResult() members.Result {
	c, _ := w.Await("c")
	r := members.ResultOf(c.Controller, "job")
	require.True(w.T, r.Over)
	return r
}

func TestALongerBootTimeoutReachesASetupThatRuns(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("download", takes(1000*time.Hour))
		job := withSetup(trainingJob(members.Task{MaxDuration: -1}), "download")
		w.apply(groups{"job": job})
		time.Sleep(14 * time.Minute)
		require.NotContains(t, w.concernTexts("job"), "BootstrapTimeout")
		time.Sleep(2 * time.Minute)
		require.Regexp(t, `setup of job-0 .* 1[34]m\d+s left .* raise RetryPolicy.BootstrapTimeout`, w.concernTexts("job"))

		job.RetryPolicy.BootstrapTimeout = time.Hour
		w.apply(groups{"job": job})
		time.Sleep(20 * time.Minute)
		w.Start()
		time.Sleep(22 * time.Minute)
		require.Len(t, w.started("download"), 1)
		w.awaitStart("download", 2, 10*time.Minute)
	})
}

func TestTheResultOfATaskNamesItsSetup(t *testing.T) {
	for want, setup := range map[string]command{"status 1 in its setup": fails, "setup has not finished, and bootTimeout": takes(time.Hour)} {
		play(t, func(t *testing.T, w *world) {
			w.define("download", setup)
			job := withSetup(trainingJob(members.Task{MaxDuration: -1}), "download")
			job.RetryPolicy.BootstrapTimeout, job.Machines.Rollout.HaltAfter = 2*time.Minute, 2
			w.apply(groups{"job": job})
			require.Contains(t, w.jobResult().Failure, want)
		})
	}
}

func TestTheResultOfATaskNamesWhatIsMissing(t *testing.T) {
	for patterns, want := range map[string]string{
		"":                "job-0 (no file has arrived)",
		"results/":        "",
		"results/* *.csv": `job-0 ("*.csv": no new or changed file matches it)`,
	} {
		play(t, func(t *testing.T, w *world) {
			w.define("train", func(_ context.Context, p *process) bool { // the first try leaves nothing
				return len(w.started("train")) > 1 && p.WriteFile("results/model", nil) == nil && p.WriteFile("token", nil) == nil
			})
			job := trainingJob(members.Task{MaxDuration: -1, Outputs: t.TempDir(), MaxRestarts: 1})
			job.Members.Program.Collect, job.Members.Program.Files = strings.Fields(patterns), fstest.MapFS{"input.csv": {}}
			w.settle(groups{"job": job})
			w.Start()
			r := w.jobResult()
			require.Equal(t, want, r.Missing)
			if patterns != "" {
				entries, err := os.ReadDir(filepath.Join(r.Outputs, "0"))
				require.NoError(t, err)
				require.Len(t, entries, 1)
				require.FileExists(t, filepath.Join(r.Outputs, "0/results/model"))
			}
		})
	}
}

func TestAnOldScriptIsKnownNotToCollect(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		var backend *phonehome.Backend
		w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend { backend = b; return b }
		w.Start()
		handler := w.Handler(backend)
		w.Machines.Connect(http.HandlerFunc(func(answer http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body) // it is in memory
			r.Body = io.NopCloser(strings.NewReader(strings.Replace(string(body), "protocol=2&", "", 1)))
			r.URL.RawQuery, _, _ = strings.Cut(r.URL.RawQuery, "&work=")
			handler.ServeHTTP(answer, r)
		}))
		w.define("train", takes(5*time.Minute))
		job := trainingJob(members.Task{MaxDuration: -1, Outputs: t.TempDir(), KeepFor: time.Hour})
		job.Members.Program.Collect = []string{"results"}
		w.apply(groups{"job": job})
		first := w.awaitStart("train", 1, time.Hour)
		require.Contains(t, w.concernTexts("job"), "cannot follow Program.Collect")
		require.Contains(t, w.jobResult().Missing, "nothing was collected")
		require.NoError(t, members.Retry(t.Context(), w.wait(), "job"))
		require.NotEqual(t, first.Key, w.awaitStart("train", 2, time.Hour).Key)
	})
}

func TestWithChangeInTurnABadTemplateStopsAtTheFirstProxy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("bad", fails)
		w.define("build", func(_ context.Context, p *process) bool { return p.WriteFile("tool", nil) == nil })
		var renders atomic.Int32
		w.define("render", func(_ context.Context, p *process) bool {
			template, _ := p.ReadFile(p.Env["SWACTOR_FILES"] + "/name")
			_, err := p.ReadFile(p.Env["SWACTOR_FILES"] + "/tool")
			renders.Add(1)
			return err == nil && p.WriteFile("conf", template) == nil
		})
		with := func(backends int, template string) groups {
			lb := withSetup(clusterworld.Group(2, template, clusterworld.Client), "build")
			lb.Members.Program.Change = []string{"render"}
			return groups{"db": servers(backends, "v1"), "lb": lb}
		}
		w.settle(with(1, "good"))
		w.apply(with(1, "bad"))
		canary, before := w.awaitStart("bad", 1, time.Hour), renders.Load()
		w.apply(with(2, "bad"))
		time.Sleep(5 * time.Minute)
		require.Greater(t, renders.Load(), before)
		for _, p := range w.started("good") {
			if p.Key != canary.Key {
				require.Equal(t, "good", w.fileOf(p, "conf"))
			}
		}
	})
}

func TestTheAdviceOnAChangeCommandThatHoldsUpAQuorumWorks(t *testing.T) {
	for advice, inTurn := range map[string]bool{"works on both images": false, "take Program.ChangeInTurn out": true} {
		play(t, func(t *testing.T, w *world) {
			on := func(image, change string, inTurn bool) groups {
				g := group(3, "on-"+image, clusterworld.Quorum)
				g.Machines.Shape.Image, g.Members.Program.Change, g.Members.Program.ChangeInTurn = image, []string{change}, inTurn
				return groups{"db": g}
			}
			w.define("first", succeeds)
			w.define("second", func(_ context.Context, p *process) bool { return p.Spec.Shape.Image == "new" })
			w.define("both", succeeds)
			w.settle(on("old", "first", inTurn))
			w.define("first", fails)
			w.apply(on("new", "second", inTurn))
			time.Sleep(10 * time.Minute)
			require.Contains(t, w.concernTexts("db"), advice)
			w.settle(on("new", "both", false))
			require.Len(t, w.started("on-new"), 3)
		})
	}
}
