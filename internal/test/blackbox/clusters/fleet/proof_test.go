// This file shows who may adopt a run, and when forgotten machines hold a name.

package fleet

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// otherManager runs on an empty store. Nothing serves its handler yet.
func otherManager(t *testing.T, backend provisioning.EffectBackend) (m *clusters.Manager, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	m, err := clusters.Open(ctx, clusters.Config{Backend: backend, Store: new(fakebackend.Store)})
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	return m, func() { cancel(); assert.NoError(t, <-ended) }
}

var withoutProgram = clusters.Spec{Groups: clusters.Groups{"db": {Machines: provisioning.NodeGroupSpec{
	Count: 1, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"}}}}}

// The staging service has the identity, the account and even the recorded RunIDs of production.
func TestAStagingServiceCannotAdopt(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		run, production := w.found("acme")
		backend, err := phonehome.New(w.Provider, clusterworld.Home)
		require.NoError(t, err)
		staging, stop := otherManager(t, provisioning.RateLimited(backend, &clusterworld.Limiter{Every: time.Second}))
		defer stop()
		for _, spec := range []clusters.Spec{{Groups: database(3)}, withoutProgram, {}} {
			err := staging.Adopt(t.Context(), "acme", run, spec)
			require.ErrorIs(t, err, clusters.ErrNotAdoptable)
			require.ErrorContains(t, err, "reports to this service")
			require.ErrorIs(t, staging.Delete(t.Context(), "acme"), clusters.ErrNotFound)
		}
		w.requireIntact("acme", production)
	})
}

func TestAdoptWithoutPhonehomeNeedsOnlyAList(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		cloud := fakebackend.New(fakebackend.Config{})
		go cloud.Run(t.Context())
		first, stop := otherManager(t, cloud)
		require.NoError(t, first.Apply(t.Context(), "acme", withoutProgram))
		acme, err := first.Wait(t.Context(), "acme")
		require.NoError(t, err)
		require.ErrorIs(t, first.Adopt(t.Context(), "other", "run-other", withoutProgram), provisioning.ErrNoLister)
		stop()

		second, stop := otherManager(t, fakebackend.Lister{Backend: cloud})
		defer stop()
		require.NoError(t, second.Adopt(t.Context(), "acme", acme.RunID, withoutProgram))
		require.NoError(t, second.Delete(t.Context(), "acme"))
		time.Sleep(time.Minute)
		require.Equal(t, 1, cloud.LiveTotal(), "the old machine has yet to be reclaimed")
		require.NoError(t, second.Delete(t.Context(), "acme"), "that wait is no failure of the store")
		_, err = second.Wait(t.Context(), "acme")
		require.ErrorIs(t, err, clusters.ErrNotFound)
		require.Zero(t, cloud.LiveTotal())
	})
}

func TestOneMemberThatIsOnProvesTheRun(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		run, all := w.found("acme")
		one := w.get("acme").Controller.Billed()[0].Key
		for key := range all {
			require.True(t, w.Machines.PowerOff(key))
		}
		w.Restore(nil)
		require.ErrorIs(t, w.adopt("acme", run, database(3)), clusters.ErrNotAdoptable)
		require.True(t, w.Machines.PowerOn(one))
		require.NoError(t, w.adopt("acme", run, database(3)))
		require.NoError(t, w.get("acme").Controller.Resume(w.Process))
		time.Sleep(15 * time.Minute)
		for key := range all {
			require.True(t, w.Machines.PowerOn(key))
		}
		within(t, 10*time.Minute, "all are up", func() bool { return w.countUp(nil, "acme") == 3 })
		require.Equal(t, all, w.billed("acme"))
	})
}

// Its machines have no signed name, like those of release ddca8b1e. So two names can ask for the run, and only one may get it.
func TestAdoptTakesTheRunOfAPlainController(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		backend, err := phonehome.New(w.Provider, clusterworld.Home)
		require.NoError(t, err)
		db := database(3)["db"].Members
		db.ID = "db"
		keeper, err := members.New(db)
		require.NoError(t, err)
		plain, err := provisioning.NewController(service.Safe(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: new(fakebackend.Store),
			Shape: provisioning.ClusterShape{RunID: "plain", Groups: []provisioning.NodeGroupSpec{{GroupID: "db", Count: 3}}}})))
		require.NoError(t, err)
		mux := http.NewServeMux()
		mux.Handle("/home", backend)
		mux.Handle("/home/members", keeper.Handler(backend.Authenticate))
		w.Machines.Connect(mux)
		ctx, stop := context.WithTimeout(t.Context(), 5*time.Minute)
		defer stop()
		_ = plain.Run(ctx) // until the time is over
		billed, err := plain.Close(t.Context())
		require.NoError(t, err)
		require.Len(t, billed, 3)

		w.Start()
		time.Sleep(time.Minute)
		all := make(keys)
		for _, slot := range billed {
			all[slot.Key] = true
			require.Contains(t, w.Forgotten(), clusters.ForgottenMachine{Token: slot.Key.Token(), HasData: true})
		}
		w.Start() // so that both requests wait for the reports
		results := make(chan error)
		for _, name := range []string{"a", "b"} {
			go func() { results <- w.adopt(name, "plain", database(3)) }()
		}
		require.ErrorIs(t, errors.Join(<-results, <-results), clusters.ErrNotAdoptable)
		require.Len(t, w.Names(), 1)
		require.NoError(t, w.resume(w.Names()[0]))
		require.Empty(t, w.Forgotten())
		w.requireIntact(w.Names()[0], all)
	})
}

func TestOnlyAQuorumThatReportsHoldsItsName(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		log := new(messages)
		w.Config.Logger = slog.New(log)
		w.Start()
		w.reach(web(1), "site")
		run, _ := w.found("acme")
		w.Restore(nil)
		began := time.Now()
		require.NoError(t, w.Put("early", database(1)))
		require.Zero(t, time.Since(began), "Apply does not wait to hear anybody")
		time.Sleep(5 * time.Minute)
		w.reach(database(1), "site", "stranger")

		for _, m := range w.Cloud.Machines() {
			w.Machines.SetSilent(m.Key, m.Key.Run == run)
		}
		time.Sleep(90 * time.Second)
		_, err := w.Plan(w.Process, "acme", clusters.Spec{})
		require.Equal(t, &clusters.ForgottenError{Cluster: "acme", RunID: run}, err)
		time.Sleep(30 * time.Second)
		require.NoError(t, w.Put("acme", database(1)))
		require.NoError(t, w.Stop())
		require.Equal(t, 2, log.count("adopt or reclaim"), "one warning for each run")
	})
}

// The members report as unknown while their cluster cannot start.
func TestADeletedQuorumHoldsNoName(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		w.found("acme")
		w.damage("cluster/acme/run/node/db-0")
		time.Sleep(5 * time.Minute)
		require.Empty(t, w.Forgotten())
		w.remove("acme")
		require.Empty(t, w.Forgotten())
		w.found("acme")
	})
}

func TestAdoptDoesNotTakeASilentQuorumForAPlainGroup(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.Start()
		all := clusters.Groups{"db": database(1)["db"], "web": web(1)["web"]}
		w.reach(all, "acme")
		member := w.Started("db")[0].Key
		require.True(t, w.Machines.PowerOff(member))
		w.Restore(nil)
		wrong := clusters.Groups{"db": all["web"], "web": all["web"]}
		require.ErrorIs(t, w.Adopt(w.Process, "acme", member.Run, clusters.Spec{Groups: wrong}), clusters.ErrNotAdoptable)
		require.NoError(t, w.Adopt(w.Process, "acme", member.Run, clusters.Spec{Groups: all}))
	})
}
