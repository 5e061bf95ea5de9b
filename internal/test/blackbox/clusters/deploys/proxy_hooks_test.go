// This file tests what happens to a change command that fails: it is named, and a new one stays on one machine.

package deploys

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

func failsWith(output string) command {
	return func(_ context.Context, p *process) bool {
		fmt.Fprintln(p, output)
		return false
	}
}

func (w *world) conditionOf(id provisioning.NodeGroupID) condition.Condition {
	c, err := w.Get("c")
	require.NoError(w.T, err)
	return c.Conditions[id]
}

// machinesThatRan counts the machines that have started a command.
func (w *world) machinesThatRan(name string) int {
	keys := make(map[provisioning.ExternalKey]bool)
	for _, p := range w.started(name) {
		keys[p.Key] = true
	}
	return len(keys)
}

func TestAChangeCommandThatKeepsFailingIsNamed(t *testing.T) {
	for name, c := range map[string]struct {
		kind   members.Group
		reload command
		want   string
	}{
		"a plain group": {clusterworld.Plain, failsWith("cannot reload"), "keeps failing (cannot reload)"},
		"a quorum":      {clusterworld.Quorum, failsWith("cannot reload"), "keeps failing (cannot reload)"},
		"a gang":        {clusterworld.Gang, failsWith("cannot reload"), "keeps failing (cannot reload)"},
		"it hangs":      {clusterworld.Plain, hangs, "hangs or keeps failing"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				proxy := group(3, "proxy", c.kind)
				proxy.Members.Needs, proxy.Members.Program.Change = clusterworld.Client.Needs, []string{"reload"}
				w.define("reload", succeeds)
				w.settle(groups{"db": servers(1, "v1"), "proxy": proxy})
				w.define("reload", c.reload)
				w.apply(groups{"db": servers(2, "v1"), "proxy": proxy})
				time.Sleep(15 * time.Second)
				require.NotContains(t, w.concernTexts("proxy"), "change command")
				w.settle(groups{"db": servers(2, "v1"), "proxy": proxy})
				time.Sleep(time.Minute)
				want := "The change command of proxy-0 " + c.want
				require.Contains(t, w.concernTexts("proxy"), want)
				require.Equal(t, condition.Ready, w.conditionOf("proxy").State)
				require.Contains(t, w.conditionOf("proxy").Message, want)
				require.Contains(t, w.Conditions()["c"].Message, want)

				w.define("reload", succeeds)
				time.Sleep(2 * time.Minute)
				require.NotContains(t, w.concernTexts("proxy")+w.conditionOf("proxy").Message, "change command")
			})
		})
	}
}

// inTurn returns three proxies without any option. Their hook runs the command that their file "script" names, unless it has another name.
func (w *world) inTurn(hook, script string) groups {
	w.define("run script", func(ctx context.Context, p *process) bool {
		name, err := p.ReadFile(p.Env["SWACTOR_FILES"] + "/script")
		return err == nil && w.run(ctx, &process{Key: p.Key, Args: []string{string(name)}})
	})
	proxy := users(3, "proxy", hook)
	proxy.Members.Program.Files = fstest.MapFS{"script": {Data: []byte(script)}}
	return groups{"db": servers(2, "v1"), "proxy": proxy}
}

// hookEdits are the two ways to give the proxies another hook. Only the second restarts them.
var hookEdits = map[string]func(w *world, hook string) groups{
	"the command":        func(w *world, hook string) groups { return w.inTurn(hook, "") },
	"a script in a file": func(w *world, hook string) groups { return w.inTurn("run script", hook) },
}

func TestWithChangeInTurnABadHookStaysOnOneMachine(t *testing.T) {
	for name, with := range hookEdits {
		for fault, bad := range map[string]command{"fails": fails, "hangs": hangs} {
			t.Run(name+" "+fault, func(t *testing.T) {
				play(t, func(t *testing.T, w *world) {
					w.define("good", succeeds)
					w.define("better", succeeds)
					w.define("bad", bad)
					w.settle(with(w, "good"))
					w.apply(with(w, "bad"))
					_, err := w.Await("c")
					require.ErrorContains(t, err, "its new change command keeps failing")

					w.Start()
					time.Sleep(5 * time.Minute)
					before := len(w.started("good"))
					w.drain("db-1")
					time.Sleep(40 * time.Minute)
					require.Equal(t, 1, w.machinesThatRan("bad"))
					require.Greater(t, len(w.started("good")), before, "the others go on following the list")
					require.Equal(t, condition.Blocked, w.conditionOf("proxy").State)

					w.settle(with(w, "better"))
					w.drain("db-1")
					time.Sleep(time.Minute)
					require.Equal(t, 3, w.machinesThatRan("better"))
				})
			})
		}
	}
}

func TestWithChangeInTurnAGoodHookCostsOneRun(t *testing.T) {
	for name, with := range hookEdits {
		t.Run(name, func(t *testing.T) {
			var took [2]time.Duration
			for i, isInTurn := range []bool{false, true} {
				play(t, func(t *testing.T, w *world) {
					w.define("old", succeeds)
					w.define("new", succeeds)
					w.settle(with(w, "old"))
					next, began, oldRuns := with(w, "new"), time.Now(), len(w.started("old"))
					next["proxy"].Members.Program.ChangeAtOnce = !isInTurn
					w.settle(next)
					took[i] = time.Since(began)
					require.Len(t, w.started("new"), i)
					require.Len(t, w.started("old"), oldRuns)
				})
			}
			require.LessOrEqual(t, took[1], took[0]+20*time.Second)
		})
	}
}

func TestWithChangeInTurnAHookThatHasAlwaysFailedStopsNoDeploy(t *testing.T) {
	for name, with := range hookEdits {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.define("old", fails)
				w.define("new", fails)
				w.settle(with(w, "old"))
				w.settle(with(w, "new"))
				w.drain("db-1")
				time.Sleep(time.Minute)
				require.Equal(t, 3, w.machinesThatRan("new"))
			})
		})
	}
}

// A hook is repeated until it succeeds, so it may fail while its server loads data.
func TestWithChangeInTurnAHookMayFailWhileItsServerWarmsUp(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		var startedAt sync.Map
		w.define("proxy", func(ctx context.Context, p *process) bool {
			startedAt.Store(p.Key, time.Now())
			return hangs(ctx, p)
		})
		reload := func(_ context.Context, p *process) bool {
			at, hasStarted := startedAt.Load(p.Key)
			return hasStarted && time.Since(at.(time.Time)) > 5*time.Minute
		}
		w.define("old", reload)
		w.define("new", reload)
		w.settle(w.inTurn("run script", "old"))
		time.Sleep(5 * time.Minute)
		w.settle(w.inTurn("run script", "new"))
		require.Len(t, w.started("proxy"), 6)
	})
}

// withEarlierScripts restarts the service. From then on, the reports lack some fields, and the machines ignore a rule unless that is "".
func (w *world) withEarlierScripts(rule string, fields ...string) {
	var backend *phonehome.Backend
	w.Wrap = func(b *phonehome.Backend) provisioning.EffectBackend { backend = b; return b }
	w.Start()
	service := w.Handler(backend)
	w.Machines.Connect(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/members") || r.URL.RawQuery != "" {
			service.ServeHTTP(rw, r)
			return
		}
		if err := r.ParseForm(); err != nil {
			w.T.Errorf("a report cannot be read: %v", err)
		}
		form := r.PostForm
		for _, field := range fields {
			form.Del(field)
		}
		r.Form, r.PostForm, r.Body = nil, nil, io.NopCloser(strings.NewReader(form.Encode()))
		answer := httptest.NewRecorder()
		service.ServeHTTP(answer, r)
		rw.WriteHeader(answer.Code)
		_, _ = rw.Write(bytes.ReplaceAll(answer.Body.Bytes(), []byte(rule), nil)) // it writes to memory
	}))
}

func TestWithChangeInTurnAHookIsTriedOnScriptsThatReportNoFailures(t *testing.T) {
	for name, with := range hookEdits {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.withEarlierScripts("", "change_failed", "change_output")
				w.define("good", succeeds)
				w.define("better", succeeds)
				w.define("bad", fails)
				w.settle(with(w, "good"))
				w.apply(with(w, "bad"))
				_, err := w.Await("c")
				require.ErrorContains(t, err, "its new change command keeps failing")
				require.Contains(t, w.concernTexts("proxy"), "hangs or keeps failing")
				require.Equal(t, 1, w.machinesThatRan("bad"))
				w.settle(with(w, "better"))
				require.Len(t, w.started("better"), 1)
			})
		})
	}
}

// Such machines have the new hook from the start of the deploy. To ask them for the old one would run the bad one on all.
func TestWithChangeInTurnNoHookIsTriedOnScriptsThatLackTheRule(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.withEarlierScripts("change-in-turn", "change_failed", "change_output", "protocol")
		w.define("good", succeeds)
		w.define("bad", fails)
		w.settle(w.inTurn("run script", "good"))
		w.settle(w.inTurn("run script", "bad"))
		require.Zero(t, w.machinesThatRan("bad"))
	})
}

func TestAGroupsOwnBadDeployIsNotBlamedOnTheGroupThatItNeeds(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("bad", fails)
		all := groups{"db": servers(1, "v1"), "proxy": users(2, "proxy")}
		w.settle(all)
		all["db"] = servers(1, "v2")
		w.settle(all)
		all["proxy"] = users(2, "bad")
		w.apply(all)
		_, err := w.Await("c")
		require.ErrorContains(t, err, "That program has just been changed, and a group that it needs has changed")
	})
}
