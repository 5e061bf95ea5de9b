package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

var errDiskFull = errors.New("no space left on device")

// fleet is a bubble whose machines do what agent.sh does. The body of a job is its duration.
type fleet struct {
	*bubble
	group   Group
	handler http.Handler // nil while the service is down
	disks   map[provisioning.ExternalKey]map[string]*execution
	started map[string][]*execution // by command
}

// execution is one start of a job.
type execution struct {
	machine          provisioning.ExternalKey
	endsAt, tidiedAt time.Time
	exit             int
}

func inFleet(t *testing.T, g Group, test func(*testing.T, *fleet)) {
	inBubble(t, g, func(t *testing.T, b *bubble) {
		f := &fleet{bubble: b, group: g, disks: make(map[provisioning.ExternalKey]map[string]*execution), started: make(map[string][]*execution)}
		f.connect()
		test(t, f)
	})
}

// trusting takes the machine of a request from its context.
type trusting struct{ Backend }

func (trusting) Authenticate(r *http.Request) (provisioning.ExternalKey, bool) {
	key, ok := r.Context().Value(trusting{}).(provisioning.ExternalKey)
	return key, ok
}

func (f *fleet) connect() {
	f.backend = trusting{f.backend}
	f.token = testToken
	f.handler = f.Handler()
}

func (f *fleet) kill() {
	f.crash()
	f.handler = nil
}

// restart kills the service, repairs its store and starts it again.
func (f *fleet) restart() {
	f.kill()
	f.store.Fail(nil)
	f.deploy(f.group)
	f.connect()
}

// ask sends a request, and does not wait for the end of a job.
func (f *fleet) ask(from provisioning.ExternalKey, method, path, body string) (answer string, ok bool) {
	if f.handler == nil {
		return "", false
	}
	ctx, stop := context.WithTimeout(context.WithValue(f.t.Context(), trusting{}, from), time.Millisecond)
	defer stop()
	w := httptest.NewRecorder()
	f.handler.ServeHTTP(withDeadline{w}, newRequest(ctx, method, path, body))
	return w.Body.String(), w.Code == http.StatusOK
}

func (f *fleet) job(method, name, body string) string {
	answer, _ := f.ask(provisioning.ExternalKey{}, method, "/groups/ci/jobs/"+name, body)
	return answer
}

// pass lets the agents work for a while.
func (f *fleet) pass(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(5 * time.Second) {
		for _, m := range f.fake.Machines() {
			if list, ok := f.ask(m.Key, "GET", "/home/jobs", ""); ok {
				f.tidy(m.Key, list)
				for _, line := range strings.Fields(list) {
					f.obey(m.Key, line)
				}
			}
		}
	}
}

// tidy sets aside the jobs that have ended and are not listed, and forgets them after an hour.
func (f *fleet) tidy(machine provisioning.ExternalKey, list string) {
	if f.disks[machine] == nil {
		f.disks[machine] = make(map[string]*execution)
	}
	for ticket, e := range f.disks[machine] {
		if strings.Contains(list, ticket) || e.endsAt.After(time.Now()) || !e.tidiedAt.IsZero() {
			continue
		}
		e.tidiedAt = time.Now()
		for ticket, old := range f.disks[machine] {
			if !old.tidiedAt.IsZero() && time.Since(old.tidiedAt) > time.Hour {
				delete(f.disks[machine], ticket)
			}
		}
	}
}

func (f *fleet) obey(machine provisioning.ExternalKey, line string) {
	ticket, stop := strings.CutPrefix(line, "stop:")
	switch e := f.disks[machine][ticket]; {
	case e != nil && !e.endsAt.After(time.Now()):
		f.ask(machine, "POST", fmt.Sprintf("/home/jobs/%s?exit=%d", ticket, e.exit), "")
	case e != nil && stop:
		e.endsAt, e.exit = time.Now(), 143
	case e == nil && !stop:
		if command, ok := f.ask(machine, "GET", "/home/jobs/"+ticket, ""); ok {
			e = &execution{machine: machine, endsAt: time.Now(), exit: 143}
			if takes, err := time.ParseDuration(command); err == nil {
				e.endsAt, e.exit = time.Now().Add(takes), 0
				f.started[command] = append(f.started[command], e)
			}
			f.disks[machine][ticket] = e
		}
	}
}

// If the cancel had stopped the job, the next process would report it as finished.
func TestACancelHasNoEffectBeforeItIsStored(t *testing.T) {
	inFleet(t, withPool, func(t *testing.T, f *fleet) {
		f.job("PUT", "a", "5m")
		f.pass(time.Minute)
		f.store.Fail(errDiskFull)
		f.job("DELETE", "a", "")
		f.pass(time.Minute)
		f.restart()
		f.pass(5 * time.Minute)
		require.Contains(t, f.job("GET", "a", ""), `"state":"finished","machine":"ci-0","image":"v1","exit":0`)
	})
}

func TestACancelOutlastsACrash(t *testing.T) {
	inFleet(t, withPool, func(t *testing.T, f *fleet) {
		f.job("PUT", "a", "5m")
		f.pass(time.Minute)
		f.job("DELETE", "a", "")
		f.pass(time.Second) // the agent stops the job, but has not sent its result
		require.Equal(t, 143, f.started["5m"][0].exit)
		f.restart()
		f.pass(time.Minute)
		require.Contains(t, f.job("GET", "a", ""), `"state":"canceled","machine":"ci-0","image":"v1","exit":143`)
	})
}

// An agent forgets a job an hour after it was last listed.
func TestAJobWhoseResultWaitsHoursForTheStoreDoesNotRunAgain(t *testing.T) {
	inFleet(t, Group{Image: "v1", Max: 1, JobsPerRunner: 2, Pool: &Pool{MaxJobSeconds: 6 * 3600}}, func(t *testing.T, f *fleet) {
		f.job("PUT", "short", "2m")
		f.job("PUT", "long", "65m")
		f.pass(time.Minute)
		f.store.Fail(errDiskFull)
		f.pass(70 * time.Minute)
		f.restart()
		f.pass(5 * time.Minute)
		require.Len(t, f.started["2m"], 1)
		require.Contains(t, f.job("GET", "short", ""), `"state":"finished"`)
	})
}

// Jobs come in waves and are canceled, while the store fails, the service crashes and machines are lost.
func TestJobsInTrouble(t *testing.T) {
	seen := make(map[State]int)
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			group := Group{Image: "v1", Max: 3, JobsPerRunner: 2, Pool: &Pool{MaxJobSeconds: 3600, MaxUses: int(seed % 4)}}
			inFleet(t, group, func(t *testing.T, f *fleet) {
				for _, end := range playTrouble(t, f, rand.New(rand.NewPCG(seed, 0))) {
					seen[end.State]++
				}
			})
		})
	}
	require.Positive(t, seen[finished])
	require.Positive(t, seen[canceled])
}

// playTrouble returns the last report about each job. The name of a job is its command.
func playTrouble(t *testing.T, f *fleet, random *rand.Rand) map[string]Summary {
	var names []string
	var lost []provisioning.ExternalKey
	reported, unwanted := make(map[string]Summary), make(map[string]bool)
	look := func() {
		answer, ok := f.ask(provisioning.ExternalKey{}, "GET", "/groups/ci/jobs", "")
		if !ok {
			return
		}
		var list []Summary
		require.NoError(t, json.Unmarshal([]byte(answer), &list))
		require.GreaterOrEqual(t, len(list), len(reported), "a job that was reported is gone")
		for _, now := range list {
			if before, known := reported[now.Name]; known && before.State != waiting && before.State != running {
				require.Equal(t, before, now)
			}
			reported[now.Name] = now
		}
	}
	for range 2 {
		for range 50 {
			switch action, machines := random.IntN(20), f.fake.Machines(); {
			case action < 6 || len(names) == 0:
				name := fmt.Sprintf("%ds%dms", random.IntN(120), len(names))
				names = append(names, name)
				f.job("PUT", name, name)
			case action < 10:
				name := names[max(0, len(names)-1-random.IntN(4))]
				unwanted[name] = true
				f.job("DELETE", name, "")
			case action < 12:
				f.store.Fail(errDiskFull)
			case action < 14:
				f.store.Fail(nil)
			case action < 15:
				f.kill()
			case action < 19:
				f.restart()
			case len(machines) > 0:
				m := machines[random.IntN(len(machines))]
				lost = append(lost, m.Key)
				f.fake.Remove(m.Key.Node)
			}
			f.pass(time.Duration(random.IntN(3)) * 5 * time.Second)
			look()
		}
		f.restart()
		f.pass(15 * time.Minute)
	}
	f.pass(15 * time.Minute) // it takes ten minutes to replace a lost machine, and ten more until an idle one goes
	require.Zero(t, f.fake.LiveTotal())
	look()
	for name, end := range reported {
		starts := f.started[name]
		for _, e := range starts[:max(0, len(starts)-1)] {
			require.True(t, slices.Contains(lost, e.machine), "%s ran again, but %v was not lost", name, e.machine)
		}
		switch end.State {
		case finished:
			require.NotEmpty(t, starts, name)
			require.Zero(t, *end.Exit, name)
		case canceled:
			require.True(t, unwanted[name], name)
		default:
			require.GreaterOrEqual(t, len(lost), maxMachines)
			require.Contains(t, end.Error, "lost", "%+v", end)
		}
	}
	return reported
}
