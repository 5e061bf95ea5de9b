package defaults_test

import (
	"fmt"
	"math/bits"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// A confinement leaves a group no room for an additional machine. It holds for a whole story.
type confinement string

const (
	noConfinement confinement = "none"
	fullQuota     confinement = "a full quota"
	tightCap      confinement = "a cap"
	fixedHosts    confinement = "fixed hosts"
)

type step struct {
	Incident string
	Machines int
	Minutes  int // until the next step
}

type story struct {
	Program         program
	Confinement     confinement
	CheckNeverWorks bool
	Steps           []step
}

// A telling is a story while it is told. The lock of its world guards the fields.
type telling struct {
	*world
	story

	isSoldOut bool
	hostsGone int // for good
	deploys   int
	afflicted int // machines that have become sick since the last deploy

	beganAt   time.Time
	missing   int // machines that the service has destroyed although they worked, less those that have come up since
	successes int // machines that have come up while some were missing
	offences  []string
}

var incidents = map[string]func(*telling, int){
	"false alarm":         func(s *telling, n int) { s.afflict(n, accused) },
	"crashes":             func(s *telling, n int) { s.afflict(n, crashed) },
	"partition":           func(s *telling, n int) { s.afflict(n, hung) },
	"recovery":            func(s *telling, _ int) { s.endFaults() },
	"shortage":            func(s *telling, _ int) { s.Do(func() { s.isSoldOut = true }) },
	"end of the shortage": func(s *telling, _ int) { s.Do(func() { s.isSoldOut = false }) },
	"offline":             func(s *telling, _ int) { s.Do(func() { s.isOffline = true }) },
	"restart":             func(s *telling, _ int) { s.Start() },
	"hosts are gone":      (*telling).loseHosts,
	"wrong account":       (*telling).visitOtherAccount,
	"deploy": func(s *telling, _ int) {
		s.Do(func() { s.deploys, s.afflicted = s.deploys+1, 0 })
		s.deploy(fmt.Sprint("v1.", s.deploys))
	},
}

var stories = rapid.Custom(func(t *rapid.T) story {
	steps := rapid.Custom(func(t *rapid.T) step {
		return step{
			Incident: rapid.SampledFrom([]string{"false alarm", "shortage", "deploy", "restart", "hosts are gone", "crashes", "partition",
				"offline", "wrong account", "end of the shortage", "recovery"}).Draw(t, "incident"),
			Machines: rapid.SampledFrom([]int{2, 1, 3, 8}).Draw(t, "machines"),
			Minutes:  rapid.SampledFrom([]int{25, 0, 3, 12, 70, 200}).Draw(t, "minutes"),
		}
	})
	return story{
		Program:         program{Kind: rapid.SampledFrom(allKinds).Draw(t, "kind"), Size: rapid.SampledFrom([]int{6, 1, 2, 3, 10}).Draw(t, "size")},
		Confinement:     rapid.SampledFrom([]confinement{fullQuota, tightCap, fixedHosts, noConfinement}).Draw(t, "confinement"),
		CheckNeverWorks: rapid.IntRange(0, 4).Draw(t, "check") == 4,
		Steps:           rapid.SliceOfN(steps, 3, 9).Draw(t, "steps"),
	}
})

// afflict leaves a group alone whose check never works, because nothing could tell the service of a sick machine there.
func (s *telling) afflict(n int, sick sickness) {
	if !s.CheckNeverWorks {
		s.infect(n, sick)
		s.Do(func() { s.afflicted += n })
	}
}

// loseHosts takes machines away together with their hosts. One host stays.
func (s *telling) loseHosts(n int) {
	for _, h := range s.Live() {
		if n > 0 && s.hostsGone < s.Size-1 {
			s.Do(func() { s.hostsGone, s.afflicted = s.hostsGone+1, s.afflicted+1 })
			s.Take(h.Key)
			n--
		}
	}
}

// visitOtherAccount runs a process with the wrong credentials for some hours. Only machines that answer can show the
// mistake, so it does nothing unless all do.
func (s *telling) visitOtherAccount(hours int) {
	answering := s.countWorking(func(h *jobworld.Host) bool { return s.sick[h.Key] == well && !s.isOffline && !s.cordoned[h.Key] })
	if s.CheckNeverWorks || answering == 0 || answering < len(s.Live()) {
		return
	}
	s.Stop()
	s.useOtherAccount(true)
	s.Start()
	s.Run(time.Duration(hours) * time.Hour)
	s.useOtherAccount(false)
}

// endFaults leaves the crashed agents, the confinement, the hosts that are gone, and a check that has never worked.
func (s *telling) endFaults() {
	s.Do(func() {
		s.isSoldOut, s.isOffline = false, false
		for key, sick := range s.sick {
			if sick != crashed {
				delete(s.sick, key)
			}
		}
	})
}

// answerCreate needs the lock.
func (s *telling) answerCreate(c fakebackend.Call) fakebackend.Outcome {
	isFull := s.Cloud.LiveTotal() >= s.Size-s.hostsGone
	switch {
	case isFull && s.Confinement == fullQuota:
		return fakebackend.Quota()
	case s.isSoldOut, isFull && (s.Confinement == fixedHosts || s.hostsGone > 0):
		return fakebackend.OutOfCapacity()
	}
	return c.Outcome
}

// judgeDestroy checks a destroy against Health.MaxUnreplaced and the budget of a rollout. It needs the lock.
func (s *telling) judgeDestroy(key provisioning.ExternalKey, h *jobworld.Host) {
	if s.isOffline || h == nil || h.UpAt.IsZero() || h.UpAt.After(s.Now()) || h.Dead || !h.GoneAt.IsZero() || s.sick[key] == crashed {
		return
	}
	const limit, newTrouble = 2, 1
	probes := bits.Len(uint(s.Now().Sub(s.beganAt).Hours())+1) - 1
	allowed := limit + newTrouble + probes + s.successes
	if s.CheckNeverWorks {
		allowed = 0
	}
	if s.missing++; s.missing > allowed+s.deploys {
		s.offences = append(s.offences, fmt.Sprintf("%s is destroyed after %v, so %d are missing", key.Node, s.Now().Sub(s.beganAt), s.missing))
	}
}

func (s *telling) begin() {
	s.accusesAll, s.refuse, s.MayKill = s.CheckNeverWorks, s.answerCreate, true
	if s.Confinement == tightCap {
		s.Group.Capacity.Alternatives = []provisioning.Alternative{{Name: "a", PricePerHour: 1}}
		s.Config.Shape.MaxSpendPerHour = float64(s.Size)
	}
	s.OnUp = func(*jobworld.Host) {
		if s.missing > 0 {
			s.missing, s.successes = s.missing-1, s.successes+1
		}
	}
	s.OnCall = func(c fakebackend.Call) fakebackend.Outcome {
		if h := s.Host(c.Key); c.Kind == provisioning.DestroyLease {
			s.Do(func() { s.judgeDestroy(c.Key, h) })
		}
		return s.answer(c)
	}
	s.Start()
	s.Run(time.Hour)
	s.Do(func() { s.beganAt = s.Now() })
}

// hasConverged reports whether the group has all the machines that it can get, and no other. They have the last image, unless
// the rollout rightly waits for a person.
func (s *telling) hasConverged() bool {
	possible, status := s.Size-s.hostsGone, s.Status()
	mayHalt := s.afflicted >= 3 // They may have been new, which looks like a bad image.
	if s.inService() == 0 && strings.Contains(status.AtLimit, "the last machine is kept") {
		return true // Nothing shows that its agent is really dead, so only a person may give it up.
	}
	hasImage := s.workingWith(s.Group.Shape.Image) == possible || mayHalt && status.Halted > 0 && status.ResumesAt.IsZero()
	return hasImage && s.inService() == possible && len(s.Live()) == possible
}

func TestProp_NoDefaultHangs(t *testing.T) {
	verify.Slow(t)
	verify.Checks(t, verify.Target(2_000, 40))
	rapid.Check(t, func(r *rapid.T) {
		s := telling{story: stories.Draw(r, "story")}
		var hasConverged bool
		var explanation string
		prepare(t, s.Program, func(_ *testing.T, w *world) {
			s.world = w
			s.begin()
			for _, step := range s.Steps {
				incidents[step.Incident](&s, step.Machines)
				w.Run(time.Duration(step.Minutes) * time.Minute)
			}
			s.endFaults()
			// A scaler doubts a list without any agent for a day, and a rollout may wait for 32 hours.
			for end := w.Now().Add(3 * day); !s.hasConverged() && w.Now().Before(end); {
				w.Run(10 * time.Minute)
			}
			hasConverged, explanation = s.hasConverged(), w.Controller().ExplainCluster().String()
		})
		require.Empty(r, s.offences)
		require.Zero(r, s.misdirected, "creates and destroys in the other account")
		require.True(r, hasConverged, explanation)
	})
}
