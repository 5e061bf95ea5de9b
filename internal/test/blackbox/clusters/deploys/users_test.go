package deploys

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

func addressesOf(p *process) []string { return strings.Split(p.Env["SWACTOR_HOSTS_DB"], ",") }

func TestAUserThatStartsInADeployGetsAllAddresses(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v2", w.warmsUp(5*time.Minute))
		w.settle(groups{"db": servers(2, "v1"), "app": users(1, "client")})
		w.apply(groups{"db": servers(2, "v2"), "app": users(1, "client")})
		time.Sleep(3 * time.Minute)
		w.settle(groups{"db": servers(2, "v2"), "app": users(2, "client")})
		require.Equal(t, 2, len(w.started("client")))
		require.Len(t, addressesOf(w.started("client")[1]), 2)
	})
}

// The task starts when the first member is up, and so has only that address. It reconnects by itself.
func TestTheDeployOfASlowStarterDoesNotRestartItsUsers(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		w.define("v1", func(ctx context.Context, p *process) bool {
			return w.warmsUp(time.Duration(p.Spec.Index)*20*time.Second)(ctx, p)
		})
		w.define("v2", w.warmsUp(3*time.Minute))
		w.define("train", takes(time.Hour))
		job := users(1, "train")
		job.Members.Task = &members.Task{MaxDuration: 90 * time.Minute}
		w.apply(groups{"db": group(3, "v1", clusterworld.Quorum), "job": job})
		require.Len(t, addressesOf(w.awaitStart("train", 1, time.Hour)), 1)
		time.Sleep(45 * time.Minute)
		w.apply(groups{"db": group(3, "v2", clusterworld.Quorum), "job": job})
		require.Empty(t, members.ResultOf(w.wait(), "job").Failure)
		require.Equal(t, 1, len(w.started("train")))
	})
}

func TestAProxyWhoseChangeCommandFailsDoesNotSlowADeploy(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		proxy := users(1, "proxy", "reload")
		w.define("reload", succeeds)
		w.settle(groups{"db": servers(12, "v1"), "proxy": proxy})
		w.define("reload", fails)
		before := len(w.started("reload"))
		w.apply(groups{"db": servers(12, "v2"), "proxy": proxy})
		w.awaitStart("v2", 12, 11*time.Minute)
		require.Greater(t, len(w.started("reload")), before)
	})
}

// movingTo returns servers, and proxies that get their port. The hook of those succeeds if works says so. ports has the last
// port that each machine has applied.
func (w *world) movingTo(proxies int, command, port string, ports *sync.Map, works func(*process) bool) groups {
	w.define("render", func(_ context.Context, p *process) bool {
		if !works(p) {
			return false
		}
		ports.Store(p.Key, p.Env["PORT"])
		return true
	})
	w.define("proxy", func(ctx context.Context, p *process) bool {
		ports.Store(p.Key, p.Env["PORT"])
		return p.WriteFile("running", []byte(p.Env["PORT"])) == nil && w.warmsUp(0)(ctx, p)
	})
	proxy := users(proxies, "proxy", "render")
	proxy.Members.Program.Env = map[string]string{"PORT": port}
	return groups{"db": servers(3, command), "proxy": proxy}
}

func countPort(ports *sync.Map, port string) (n int) {
	for _, applied := range ports.Range {
		if applied == port {
			n++
		}
	}
	return n
}

// One edit moves the servers to a new port, and tells the proxy.
func TestAProxyHasANewPortBeforeTheLastOldServerIsGone(t *testing.T) {
	for _, proxies := range []int{1, 3} {
		play(t, func(t *testing.T, w *world) {
			ports, always := new(sync.Map), func(*process) bool { return true }
			w.settle(w.movingTo(proxies, "v1", "80", ports, always))
			w.apply(w.movingTo(proxies, "v2", "8080", ports, always))
			w.awaitStart("v2", 3, time.Hour)
			require.Equal(t, proxies, countPort(ports, "8080"))

			w.Start()
			for i := range 30 { // the proxies restart in turn, and none goes back to its old hook meanwhile
				if time.Sleep(10 * time.Second); i == 5 {
					w.drain("db-0")
				}
				require.Equal(t, proxies, countPort(ports, "8080"))
			}
			w.wait()
		})
	}
}

func TestABadHookStopsAtOneProxyWhileTheServersDeployToo(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		ports, onlyOld := new(sync.Map), func(p *process) bool { return p.Env["PORT"] == "80" }
		w.settle(w.movingTo(3, "v1", "80", ports, onlyOld))
		w.apply(w.movingTo(3, "v2", "bad", ports, onlyOld))
		_, err := w.Await("c")
		require.ErrorContains(t, err, "its new change command keeps failing")
		require.Len(t, w.started("v2"), 3)

		ports.Clear()
		w.drain("db-0")
		time.Sleep(10 * time.Minute)
		require.Equal(t, 2, countPort(ports, "80"), "the others go on following the list")
	})
}

func TestAHookThatNeedsItsNewCommandFailsNoDeployBesideThatOfTheServers(t *testing.T) {
	play(t, func(t *testing.T, w *world) {
		ports := new(sync.Map)
		fitsCommand := func(p *process) bool {
			running, err := p.ReadFile("running")
			return err == nil && string(running) == p.Env["PORT"]
		}
		w.define("v2", w.warmsUp(5*time.Minute)) // so the hook fails for longer than its tolerance
		w.settle(w.movingTo(3, "v1", "80", ports, fitsCommand))
		w.settle(w.movingTo(3, "v2", "8080", ports, fitsCommand))
		require.Equal(t, 3, countPort(ports, "8080"))
	})
}

// The allocated bytes stand for the CPU time, which depends on the load of the computer.
func TestTheCostOfADeployBehindAProxyIsLinear(t *testing.T) {
	cost := func(count int) float64 {
		var before, after runtime.MemStats
		play(t, func(t *testing.T, w *world) {
			w.define("reload", succeeds)
			on := func(command string) groups {
				g := servers(count, command)
				g.Machines.Rollout.MaxUnavailable = provisioning.Share(count / 4)
				return groups{"db": g, "proxy": users(1, "proxy", "reload")}
			}
			w.settle(on("v1"))
			runtime.ReadMemStats(&before)
			w.apply(on("v2"))
			w.wait()
			runtime.ReadMemStats(&after)
		})
		return float64(after.TotalAlloc - before.TotalAlloc)
	}
	count := verify.Target(100, 24)
	verify.AtMost(t, "times the cost for four times the machines", cost(4*count)/cost(count), 6)
}
