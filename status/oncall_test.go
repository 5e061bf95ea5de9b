package status

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// fleet is a cluster with a store, lists and drains, and a page with all actions.
type fleet struct {
	*cluster
	store fakebackend.Store
	page  http.Handler
}

// withFleet runs a test an hour after the start of four nodes. The image "bad" does not
// exist, the type "rare" is sold out, and the guard refuses to delete all four.
func withFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	synctest.Test(t, func(t *testing.T) {
		g := group("w", 4)
		g.Provider, g.Shape.InstanceType, g.Shape.Zone = "cloud", "m7.large", "north-1a"
		g.Rollout = provisioning.Rollout{Surge: 1, HaltAfter: 2}
		f := &fleet{cluster: &cluster{t: t, fake: fakebackend.New(fakebackend.Config{OnCall: func(c fakebackend.Call) fakebackend.Outcome {
			switch {
			case c.Kind != provisioning.CreateLease:
			case c.Spec.Shape.Image == "bad":
				return fakebackend.InvalidSpec()
			case c.Spec.Shape.InstanceType == "rare":
				return fakebackend.OutOfCapacity()
			}
			return c.Outcome
		}})}}
		var err error
		f.Controller, err = provisioning.NewController(provisioning.ControllerConfig{Backend: fakebackend.Drainer{Backend: f.fake}, Store: &f.store,
			Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{g}},
			Guard: func(p provisioning.UpdatePlan) error {
				if len(p.Deletes) >= 4 {
					return errors.New("too many")
				}
				return nil
			}})
		require.NoError(t, err)
		f.page = HandlerWith(f.Controller, ^Actions(0))
		defer f.run()()
		elapse(time.Hour)
		test(t, f)
	})
}

// elapse lets time pass, and lets the controller finish what is due at its end.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func get[T any](f *fleet, path string) (value T) {
	f.t.Helper()
	w := ask(f.page, http.MethodGet, path)
	require.Equal(f.t, http.StatusOK, w.Code, w.Body.String())
	require.NotContains(f.t, w.Body.String(), secret)
	require.NoError(f.t, json.Unmarshal(w.Body.Bytes(), &value))
	return value
}

func (f *fleet) update(change func(*provisioning.NodeGroupSpec)) {
	require.NoError(f.t, f.Update(f.t.Context(), func(s *provisioning.ClusterShape) { change(s.Group("w")) }))
	elapse(5 * time.Minute)
}

func (f *fleet) key(id provisioning.LogicalNodeID) provisioning.ExternalKey {
	n, ok := f.Driver().Node(id)
	require.True(f.t, ok)
	return provisioning.ExternalKey{Run: "run", Node: id, Attempt: n.Attempt}
}

func (f *fleet) startJob(id provisioning.LogicalNodeID) *fakebackend.Job {
	job, err := f.fake.StartJob(f.key(id), 24*time.Hour)
	require.NoError(f.t, err)
	return job
}

func (f *fleet) post(path string) int { return ask(f.page, http.MethodPost, path).Code }

func (f *fleet) badge() badge { return get[struct{ Badge badge }](f, "/status.json").Badge }

func (f *fleet) find(text string) string {
	return namesOf(get[matches](f, "/search.json?q="+url.QueryEscape(text)).Entries)
}

func namesOf(entries []entry) string {
	var names []string
	for _, e := range entries {
		names = append(names, string(e.Node))
	}
	return strings.Join(names, " ")
}

// do confirms an action, and requires that the provider loses exactly the machines of
// its preview. It returns their slots.
func (f *fleet) do(action, args string) string {
	f.t.Helper()
	before, p := f.Billed(), get[preview](f, "/preview.json?action="+action+"&"+args)
	require.Equal(f.t, http.StatusNoContent, f.post("/"+action+"?confirm="+p.Confirm+"&"+args))
	elapse(10 * time.Minute)
	for _, slot := range before {
		shown := slices.ContainsFunc(p.Entries, func(e entry) bool { return e.Machine.ID == slot.Lease })
		require.Equal(f.t, shown, f.fake.LiveKey(slot.Key) == 0, "%s: %v", action, slot)
	}
	require.Len(f.t, p.Entries, p.Destroys)
	return namesOf(p.Entries)
}

func TestSlotNamesItsMachine(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		slot := get[slotView](f, "/slot.json?id=w-0")
		require.WithinDuration(t, time.Now().Add(-time.Hour), slot.Machine.RentedAt, time.Second)
		require.Equal(t, machine{Provider: "cloud", ID: f.Billed()[0].Lease, Address: "w-0.test:22", Type: "m7.large", Zone: "north-1a",
			RentedAt: slot.Machine.RentedAt}, slot.Machine)
		require.Equal(t, ready, slot.State)
		require.NotContains(t, slot.Summary, "steady")
	})
}

func TestSearch(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.startJob("w-1")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-1"))
		rare := group("aw", 1)
		rare.Shape.InstanceType = "rare"
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Groups = append(s.Groups, rare) }))
		elapse(5 * time.Minute)
		f.Deliver(provisioning.Observation{Kind: provisioning.NodeSuspected, Node: "w-2", Attempt: f.key("w-2").Attempt, Reason: "silent"})
		elapse(time.Second)
		for text, want := range map[string]string{
			string(f.Billed()[3].Lease): "w-3", " W-2.test ": "w-2", "w-0": "w-0 aw-0", "cloud m7 north-1a age>1h": "w-0 w-1 w-2 w-3", "age<10m": "w-4",
			"w-2#3": "w-2", "age < 10m": "w-4", "age>2d": "", "age>0.04d": "w-0 w-1 w-2 w-3",
			"retired": "w-1", "draining": "w-1", "suspected": "w-2", "sold out": "aw-0", "ready": "w-0 w-3 w-4", "south": "", ".*": "", secret: "",
		} {
			require.Equal(t, want, f.find(text), text)
		}
		for _, text := range []string{"age>old", "price<low", strings.Repeat("x", maxQuery+1)} {
			require.Equal(t, http.StatusBadRequest, ask(f.page, http.MethodGet, "/search.json?q="+text).Code)
		}
	})
}

func TestBadgeShowsTrouble(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		require.Equal(t, badge{"converged", 0}, f.badge())
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "bad" })
		require.Equal(t, badge{"rollout halted", 2}, f.badge())
		require.Equal(t, 4, get[preview](f, "/preview.json?action=retry&id=w").Destroys)
		require.Empty(t, f.do("pause", ""))
		require.Equal(t, badge{"paused, rollout halted", 2}, f.badge())
		require.Empty(t, f.do("resume", ""), "the halt keeps the outdated nodes")
		require.Empty(t, f.do("roll-back", "id=w"))
		require.Equal(t, badge{"converged", 0}, f.badge())
		f.store.Fail(errors.New("disk full"))
		elapse(2 * time.Minute)
		require.Equal(t, badge{"store fails", 2}, f.badge())
		f.store.Fail(nil)
		elapse(5 * time.Minute)
	})
}

func TestBootThatKeepsFailingNeedsAttention(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.fake.Script("w-4", provisioning.StartBootstrap, fakebackend.Repeat(2, fakebackend.NoJoin())...)
		f.do("resize", "id=w&count=5")
		require.Equal(t, badge{"converging", 0}, f.badge())
		elapse(30 * time.Minute)
		require.Equal(t, "w-4", f.find("booting"))
		require.Equal(t, badge{"needs attention", 1}, f.badge())
	})
}

func TestForgottenMachinesAreListed(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		foreign := f.fake.Add(provisioning.ExternalKey{})
		late := f.fake.Add(provisioning.ExternalKey{Run: "run", Node: "w-9", Attempt: 99})
		elapse(time.Hour)
		all := get[struct{ Forgotten []entry }](f, "/status.json").Forgotten
		require.Len(t, all, 2)
		require.Equal(t, []any{stranger, foreign.Lease, orphan, late.Lease}, []any{all[0].State, all[0].Machine.ID, all[1].State, all[1].Machine.ID})
		require.Equal(t, all[:1], get[matches](f, "/search.json?q="+url.QueryEscape(string(foreign.Lease))).Entries)
		require.Equal(t, "/orphans-0", f.do("resume", ""))
	})
}

func TestPreviewsNameWhatIsDestroyed(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		require.Equal(t, "w-0", f.do("retire", "id=w-0"))
		require.Equal(t, "w-1", f.do("replace", "id=w-1"))
		require.Equal(t, "w-1", f.do("release", "id=w-1"))
		require.Equal(t, "w-3", f.do("resize", "id=w&count=2"))
		require.Equal(t, "w-0 w-2", f.find("ready"))
		require.Empty(t, f.do("resize", "id=w&count=5"))
		require.Equal(t, 5, f.fake.LiveTotal())
		require.Empty(t, f.do("pause-all", ""))
		f.update(func(g *provisioning.NodeGroupSpec) { g.Count, g.Shape.Image = 3, "v2" })
		require.Equal(t, "w-3 w-4", f.do("pause", ""))
		require.Equal(t, "w-0 w-1 w-2", f.do("resume", ""))
		require.Equal(t, "w-0 w-1 w-2", f.do("roll-back", "id=w"))
	})
}

func TestRollBackRestoresTheWholeSpec(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Rollout.MinReadySeconds = 200 })
		worked := f.Shape().Groups
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image, g.Boot.Args = "v2", nil })
		require.Equal(t, "w-0 w-4", f.do("roll-back", "id=w"))
		require.Equal(t, worked, f.Shape().Groups)
	})
}

func TestOnlyEndDrainEndsWork(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Rollout = provisioning.Rollout{} })
		job := f.startJob("w-0")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-0"))
		elapse(10 * time.Minute)
		require.Equal(t, 1, f.fake.LiveKey(job.Key()))
		require.Equal(t, "w-0", f.do("end-drain", "id=w-0"))
		require.Equal(t, fakebackend.JobKilled, job.State())
	})
}

func TestStalePreviewIsRefused(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		retire := get[preview](f, "/preview.json?action=retire&id=w-0")
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v2" })
		require.Equal(t, http.StatusConflict, f.post("/retire?id=w-0&confirm="+retire.Confirm))
		f.do("pause-all", "")
		resume, back := get[preview](f, "/preview.json?action=resume"), get[preview](f, "/preview.json?action=roll-back&id=w")
		f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "v3" })
		require.Equal(t, http.StatusConflict, f.post("/resume?confirm="+resume.Confirm))
		require.Equal(t, http.StatusConflict, f.post("/roll-back?id=w&confirm="+back.Confirm))
		require.True(t, f.Status().PausedAll)
		require.Equal(t, 1, f.fake.Destroyed("w-0"))
	})
}

func TestRefusedActionsChangeNothing(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		for path, code := range map[string]int{
			"/retire": 404, "/retire?id=w-9": 404, "/retire?id=w-0&confirm=": 409, "/end-drain?id=w-0": 409, "/release?id=x": 404,
			"/roll-back?id=w": 409, "/roll-back?id=x": 404, "/resize?id=w": 400, "/resize?id=w&count=-1": 400, "/resize?id=w&count=999999999": 400,
			"/resize?id=x&count=1": 404, "/resize?id=w&count=0": 409,
		} {
			require.Equal(t, code, f.post(path), path)
		}
		basic, readOnly := HandlerWith(f.Controller, Pause|Resume|Replace|Retry), Handler(f.Controller)
		for _, path := range []string{"/pause-all", "/retire?id=w-0", "/roll-back?id=w", "/release?id=w-0", "/resize?id=w&count=1", "/end-drain?id=w-0"} {
			require.Equal(t, http.StatusNotFound, ask(basic, http.MethodPost, path).Code, path)
			require.Equal(t, http.StatusMethodNotAllowed, ask(readOnly, http.MethodPost, path).Code, path)
			require.Equal(t, http.StatusNotFound, ask(f.page, http.MethodGet, path).Code, path)
			require.Equal(t, http.StatusForbidden, ask(f.page, http.MethodPost, path, "Sec-Fetch-Site", "cross-site").Code, path)
			require.Equal(t, http.StatusForbidden, ask(f.page, http.MethodPost, path, "Origin", "https://other.test").Code, path)
		}
		elapse(time.Minute)
		require.Equal(t, "w-0 w-1 w-2 w-3", f.find("age>1h"))
		require.Equal(t, badge{"converged", 0}, f.badge())
	})
}

func TestManualHasEveryStateAndAction(t *testing.T) {
	manual, err := os.ReadFile("../docs/operate.md")
	require.NoError(t, err)
	for _, s := range states {
		require.Contains(t, string(manual), "| "+string(s)+" |")
		require.Contains(t, style, "i."+strings.ReplaceAll(string(s), " ", "-"))
	}
	for _, route := range routes {
		require.Contains(t, string(manual), "| `"+route.name)
	}
}

// offers returns alternatives whose names are their types, the best first.
func offers(names ...string) (all []provisioning.Alternative) {
	for rank, name := range names {
		all = append(all, provisioning.Alternative{Name: name, Rank: rank, Shape: provisioning.NodeShape{InstanceType: name}, PricePerHour: 0.25})
	}
	return all
}

func TestPricesAndTheCap(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity.Alternatives = offers("rare", "small") })
		require.NoError(t, f.Update(t.Context(), func(s *provisioning.ClusterShape) { s.MaxSpendPerHour = 1 }))
		f.do("resize", "id=w&count=5")
		require.Equal(t, 0.25, get[slotView](f, "/slot.json?id=w-0").Machine.PricePerHour)
		require.Equal(t, "w-0 w-1 w-2 w-3", f.find("small 0.25 price>0.2"))
		require.Empty(t, f.find("price<0.25"))
		require.Equal(t, "w-4", f.find("at the cap"))
		require.Equal(t, badge{"needs attention", 1}, f.badge())
		require.Equal(t, http.StatusNoContent, f.post("/roll-back?id=w"), "the old spec has no price")
		require.Equal(t, []provisioning.Alternative{{Name: "fallback", PricePerHour: 0.25}}, f.Shape().Group("w").Capacity.Alternatives)
	})
}

func TestActionsWithAlternatives(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		plain := f.Shape().Groups[0]
		capacity := provisioning.Capacity{Alternatives: offers("rare", "small"), Spread: true, KeepStandIns: true}
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity = capacity })
		require.NotEmpty(t, f.do("roll-back", "id=w"))
		require.Equal(t, plain.Shape, f.Shape().Groups[0].Shape)
		require.Empty(t, f.Shape().Groups[0].Capacity.Alternatives)

		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity = capacity })
		elapse(time.Hour)
		require.True(t, f.LeaseEnds(f.Billed()[0].Key.Token(), 10*time.Minute))
		elapse(time.Hour)
		standIn, _ := f.Explain("w-4")
		require.NotEmpty(t, standIn.Covers)
		f.update(func(g *provisioning.NodeGroupSpec) { g.Capacity.Alternatives = offers("rare") })
		require.NotEmpty(t, f.find("sold out"))
		require.Empty(t, f.do("roll-back", "id=w"))
		require.Equal(t, capacity, f.Shape().Groups[0].Capacity)
		require.Equal(t, "w-4", f.do("release", "id=w-4"))
	})
}
