//go:build unix

// This file plays drawn deploys of a good program, and prints how they went. It also runs in the tree of a release.

package deploys

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
)

var (
	stories  = flag.Int("stories", 0, "play so many drawn deploys")
	machines = flag.Int("machines", 0, "deploy to so many machines behind a proxy")
)

type accident string

const (
	none           accident = "nothing"
	preemption     accident = "a preemption"
	shortage       accident = "a preemption in a shortage"
	bystander      accident = "the preemption of the last machine"
	reboot         accident = "a reboot"
	failedChecks   accident = "20 seconds of failed checks"
	serviceRestart accident = "a restart of the service"
)

type story struct {
	size, budget, minReadySeconds int
	isQuorum, isSpot, hasProxy    bool
	warmUp                        time.Duration

	accident accident // which comes with a delay after the machine of that turn has started
	turn     int
	delay    time.Duration
}

func oneOf[T any](r *rand.Rand, values ...T) T { return values[r.IntN(len(values))] }

func drawStory(number int) story {
	r := rand.New(rand.NewPCG(uint64(number), 1))
	s := story{size: oneOf(r, 3, 5, 8), budget: oneOf(r, 1, 2, 3), minReadySeconds: oneOf(r, 0, 0, 120), isSpot: r.IntN(2) == 0, hasProxy: r.IntN(3) == 0,
		warmUp:   oneOf(r, 0, 0, time.Minute, 3*time.Minute, 8*time.Minute),
		accident: oneOf(r, none, preemption, shortage, bystander, reboot, failedChecks, serviceRestart), turn: 1 + r.IntN(3)}
	s.delay = time.Duration(r.Int64N(int64(s.warmUp + 35*time.Second))).Truncate(time.Second)
	if s.isQuorum = r.IntN(4) == 0; s.isQuorum {
		s.size, s.budget, s.isSpot = min(s.size, 5), 1, false
	}
	return s
}

func (s story) groups(command string) groups {
	g := servers(s.size, command)
	if s.isQuorum {
		g = group(s.size, command, clusterworld.Quorum)
	}
	g.Machines.Shape.Interruptible = s.isSpot
	g.Machines.Rollout = provisioning.Rollout{MaxUnavailable: provisioning.Share(s.budget), MinReadySeconds: s.minReadySeconds}
	if s.hasProxy {
		return groups{"db": g, "proxy": users(1, "proxy", "reload")}
	}
	return groups{"db": g}
}

// lose tells the controller of a preemption after a minute. Its own checks have a jitter that would hide a slower deploy.
func (w *world) lose(p *process) {
	w.preempt(p)
	time.Sleep(time.Minute)
	c, err := w.Get("c")
	require.NoError(w.T, err)
	c.Controller.Lost(p.Key.Token(), "preempted")
}

func (w *world) suffer(a accident, victim, last *process) {
	switch a {
	case shortage:
		w.isSoldOut.Store(true)
		time.AfterFunc(20*time.Minute, func() { w.isSoldOut.Store(false) })
		w.lose(victim)
	case preemption:
		w.lose(victim)
	case bystander:
		w.lose(last)
	case reboot:
		w.Machines.PowerOff(victim.Key)
		time.Sleep(30 * time.Second)
		w.Machines.PowerOn(victim.Key)
	case failedChecks:
		w.checksFail.Store(true)
		time.Sleep(20 * time.Second)
		w.checksFail.Store(false)
	case serviceRestart:
		w.Start()
	}
}

// play returns how long the deploy takes, and whether it calls a person instead.
func (s story) play(w *world) (took time.Duration, callsPerson bool) {
	w.define("reload", succeeds)
	w.settle(s.groups("v1"))
	time.Sleep(time.Duration(s.minReadySeconds) * time.Second)
	inSlot := make([]*process, s.size)
	for _, p := range w.started("v1") {
		inSlot[p.Spec.Index] = p
	}
	began := time.Now()
	w.apply(s.groups("v2"))
	w.awaitStart("v2", s.turn, time.Hour)
	time.Sleep(s.delay)
	w.suffer(s.accident, inSlot[s.turn-1], inSlot[s.size-1])
	_, err := w.Await("c")
	if callsPerson = errors.Is(err, clusters.ErrNeedsPerson); !callsPerson {
		require.NoError(w.T, err)
	}
	return time.Since(began), callsPerson
}

const outcomeFormat = "story %d: %d s, person: %t\n"

func TestDrawnDeploys(t *testing.T) {
	if *stories == 0 {
		t.Skip("TestAgainstARelease runs it")
	}
	for number := range *stories {
		t.Run(fmt.Sprint(number), func(t *testing.T) {
			play(t, func(t *testing.T, w *world) {
				w.define("v2", func(ctx context.Context, p *process) bool {
					t.Log(time.Now().Format(time.TimeOnly), p.Key.Node, "starts")
					return w.warmsUp(drawStory(number).warmUp)(ctx, p)
				})
				took, callsPerson := drawStory(number).play(w)
				fmt.Printf(outcomeFormat, number, int(took.Seconds()), callsPerson)
			})
		})
	}
}

func TestALargeDeploy(t *testing.T) {
	if *machines == 0 {
		t.Skip("TestAgainstARelease runs it")
	}
	play(t, func(t *testing.T, w *world) {
		s := story{size: *machines, budget: *machines / 4, hasProxy: true}
		w.define("reload", succeeds)
		w.settle(s.groups("v1"))
		before := cpuTime(t)
		w.apply(s.groups("v2"))
		w.wait()
		fmt.Println(cpuTime(t) - before)
	})
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	require.NoError(t, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
