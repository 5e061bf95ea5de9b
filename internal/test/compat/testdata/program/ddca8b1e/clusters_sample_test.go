// This file opens a kept store of package clusters. Its local machines boot from the disks that a power cut has left.

package compat

import (
	"context"
	"crypto/tls"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// managerRecords has a pattern for each record that the sample is kept for.
var managerRecords = map[string]string{
	"cluster/shop/spec":                         `"former":\{"cache":.*"files":\{.*"earlier":\[`,
	"cluster/shop/run/memo/members/db/state":    `"wasUp":true`,
	"cluster/shop/run/memo/members/report/task": `"over":true`,
	"cluster/closed/spec":                       `"stage":1`,
	"cluster/settings/spec":                     `"maxSpendPerHour":`,
}

// managerSlots have machines in the sample, by their cluster.
var managerSlots = map[string][]string{"shop": {"db-0", "web-0", "cache-0"}, "closed": {"front-0"}}

// oneMachine returns a group whose program has a setup, and files with the given page.
func oneMachine(command, page string, g members.Group) clusters.Group {
	g.Program = &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{"true"}},
		Setup: []string{"set-up"}, Files: fstest.MapFS{"page": {Data: []byte(page)}}}
	return clusters.Group{Machines: p.NodeGroupSpec{Count: 1}, Members: g}
}

func shopSpec(page string) clusters.Spec {
	return clusters.Spec{Groups: clusters.Groups{
		"db":     oneMachine("database", "schema", members.Group{Membership: members.Quorum}),
		"web":    oneMachine("serve", page, members.Group{}),
		"report": oneMachine("produce", "schema", members.Group{Needs: []p.NodeGroupID{"db"}, Task: &members.Task{Outputs: "results"}}),
	}}
}

// settingsSpec has the settings that shopSpec lacks, and no machines. The store has most of them under their Go names.
func settingsSpec() clusters.Spec {
	spec := clusters.Spec{MaxSpendPerHour: 5, Groups: clusters.Groups{}}
	for id, g := range map[p.NodeGroupID]members.Group{
		"shards": {Membership: members.Quorum, Retained: true, Leave: []string{"move", "--all"}, Edition: 3},
		"head":   {Sidecar: true, RestartUnhealthy: true, WaitForAddress: true, SkipReports: true},
		"train": {Membership: members.Gang, Needs: []p.NodeGroupID{"head"}, BilledPer: time.Hour, StopTimeout: 5 * time.Minute, MaxRest: 10 * time.Minute,
			Task: &members.Task{MaxRestarts: 2, MaxDuration: 6 * time.Hour, Leader: true, Version: "v1", Outputs: "results", MaxOutputs: 1 << 20, KeepFor: time.Minute}},
	} {
		group := oneMachine("serve", "schema", g)
		group.Machines = p.NodeGroupSpec{Capacity: p.Capacity{Alternatives: []p.Alternative{{Name: "spot", PricePerHour: 0.5}}}}
		group.RetryPolicy.DrainTimeout = 3 * time.Hour
		spec.Groups[id] = group
	}
	head := spec.Groups["head"].Members.Program
	head.Env, head.Change, head.CheckOnce, head.ReplacesMachines = map[string]string{"NAME": "it's"}, []string{"reload"}, true, true
	return spec
}

// managerLab runs a manager in this process, on the state directory of a lab.
type managerLab struct {
	*lab
	manager *clusters.Manager
	ctx     context.Context
	close   func()
}

func (l *lab) startManager() managerLab {
	t := l.t
	t.Chdir(l.dir) // the stored specs have a relative directory for the outputs
	home, certificate, err := phonehome.OpenIdentity(l.state, "https://"+l.home+"/home", false)
	must(t, err)
	home.Interval = 2 * time.Second
	store, err := boltstore.Open(l.state + "/store.db")
	must(t, err)
	cloud, err := localmachine.New(localmachine.Config{Dir: l.state + "/machines/here", Script: home.Script, Loopback: true,
		Env: []string{"PATH=" + l.dir + "/bin:" + os.Getenv("PATH")}})
	must(t, err)
	backend, err := phonehome.New(cloud, home)
	must(t, err)
	manager, err := clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: store})
	must(t, err)
	listener, err := tls.Listen("tcp", l.home, certificate)
	must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), 2*longPatience)
	server, served, ran := &http.Server{Handler: manager.Handler(backend)}, make(chan error), make(chan error)
	go func() { served <- server.Serve(listener) }()
	go func() { ran <- manager.Run(ctx) }()
	m := managerLab{l, manager, ctx, sync.OnceFunc(func() {
		cancel()
		must(t, errors.Join(<-ran, server.Close(), store.Close()))
		if err := <-served; !errors.Is(err, http.ErrServerClosed) {
			t.Error(err)
		}
	})}
	t.Cleanup(m.close)
	return m
}

func (m managerLab) get(name string) clusters.Cluster {
	m.t.Helper()
	c, err := m.manager.Get(name)
	if err := errors.Join(err, c.Err); err != nil {
		m.t.Fatalf("the cluster %s does not open: %v", name, err)
	}
	return c
}

func (m managerLab) wait(name string) clusters.Cluster {
	m.t.Helper()
	c, err := m.manager.Wait(m.ctx, name)
	must(m.t, err)
	return c
}

func (m managerLab) powerAll(turn func(*localmachine.Provider, context.Context, p.FollowRequest) error) {
	for name, slots := range managerSlots {
		m.run = m.get(name).RunID
		m.power(turn, slots...)
	}
}

// TestRecordClustersSample changes a program, removes a group and deletes a cluster while the machines are off, so that
// all three are under way in the sample.
func TestRecordClustersSample(t *testing.T) {
	m := newProgramLab(t, "").startManager()
	m.end(0, "report-0")
	shop := shopSpec("first")
	shop.Groups["cache"] = oneMachine("serve", "cached", members.Group{})
	must(t, m.manager.Apply(m.ctx, "shop", shop))
	must(t, m.manager.Apply(m.ctx, "closed", clusters.Spec{Groups: clusters.Groups{"front": shop.Groups["cache"]}}))
	must(t, m.manager.Apply(m.ctx, "settings", settingsSpec()))
	for name, slots := range managerSlots {
		m.wait(name)
		m.awaitArmed(slots...)
	}
	m.powerAll((*localmachine.Provider).SwitchOff)
	must(t, m.manager.Apply(m.ctx, "shop", shopSpec("second")))
	must(t, m.manager.Delete(m.ctx, "closed"))
	m.close()
	m.expectRecords(managerRecords)
	m.saveSample("results")
}

func TestClustersSample(t *testing.T) {
	l := newProgramLab(t, "")
	l.loadSample(managerRecords)
	machines := l.machines()
	m := l.startManager()
	m.expectSpec("shop", shopSpec("second"))
	m.expectSpec("settings", settingsSpec())
	m.assert(m.get("closed").Deleting, "the deletion goes on")
	m.powerAll((*localmachine.Provider).SwitchOn)

	m.awaitStart("db-0", 3, "founding=0", "data=rows")
	shop := m.wait("shop")
	if _, err := m.manager.Wait(m.ctx, "closed"); !errors.Is(err, clusters.ErrNotFound) {
		t.Fatal("the deletion does not end:", err)
	}
	m.expectAtMost(3, "db-0")
	m.expectAtMost(2, "report-0")
	m.awaitStart("web-0", len(m.starts("web-0")), "page=second")
	result := members.ResultOf(shop.Controller, "report")
	m.assert(result.Ended && result.Done == 1, "the task keeps its result")
	same(t, "the output", "result of report-0\n", string(read(t, result.Outputs+"/0/result")))
	m.expectResults("results/"+string(shop.RunID), "report", 1)
	left := m.machines()
	m.assert(len(left) == 2 && slices.Contains(machines, left[0]) && slices.Contains(machines, left[1]), "db and web keep their machines, and all others are gone")
}

// expectSpec expects that a cluster has a Spec with its files, and that applying it again would restart nothing.
func (m managerLab) expectSpec(name string, want clusters.Spec) {
	got := m.get(name).Spec
	same(m.t, name, plain(m.t, want), plain(m.t, got))
	for id, g := range want.Groups {
		page, err := fs.ReadFile(got.Groups[id].Members.Program.Files, "page")
		must(m.t, err)
		same(m.t, "the page of "+string(id), string(g.Members.Program.Files.(fstest.MapFS)["page"].Data), string(page))
	}
	plan, err := m.manager.Plan(m.ctx, name, want)
	must(m.t, err)
	m.assert(len(plan.Restarts) == 0, "the same spec restarts nothing in "+name)
}
