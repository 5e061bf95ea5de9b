// This file runs a manager of package clusters.

package stores

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// managerProgram applies the settings to the controller of each cluster.
func managerProgram(settings ...setting) program {
	return managerProgramWith(func(*clusters.Config) {}, settings...)
}

// managerProgramWith also lets edit change the configuration of the manager.
func managerProgramWith(edit func(*clusters.Config), settings ...setting) program {
	return program{install: installMembers, open: func(w *world) process {
		backend, err := phonehome.New(w.cloud, home)
		w.must(err)
		config := clusters.Config{
			Backend:     backend,
			Store:       w.store,
			Logger:      w.logger(),
			OutageGrace: 15 * time.Minute,
			Configure: func(name string, config *p.ControllerConfig) {
				config.Journal = journalWriter{w, name}
				for _, set := range settings {
					*config = set(w, *config)
				}
			},
		}
		edit(&config)
		manager, err := clusters.Open(w.ctx, config)
		w.must(err)
		w.service = manager
		return process{
			run:         manager.Run,
			handler:     manager.Handler(backend),
			view:        func() any { return w.viewOfManager(manager) },
			controllers: func() []*p.Controller { return controllersOf(manager) },
		}
	}}
}

var manager = managerProgram()

func (w *world) manager() *clusters.Manager { return w.service.(*clusters.Manager) }

func controllersOf(m *clusters.Manager) (all []*p.Controller) {
	for _, name := range m.Names() {
		if cluster, err := m.Get(name); err == nil && cluster.Controller != nil {
			all = append(all, cluster.Controller)
		}
	}
	return all
}

type clusterView struct {
	Run               p.RunID
	Spec              clusters.Spec
	Pages             map[p.NodeGroupID]string // the file "page" of each program that has files
	Deleting, Damaged bool
	Controller        *controllerView `json:",omitempty"`
}

func (w *world) viewOfManager(m *clusters.Manager) map[string]clusterView {
	views := map[string]clusterView{}
	for _, name := range m.Names() {
		cluster, err := m.Get(name)
		view := clusterView{Run: cluster.RunID, Spec: cluster.Spec, Pages: map[p.NodeGroupID]string{}, Deleting: cluster.Deleting}
		err = errors.Join(err, cluster.Err)
		if view.Damaged = errors.Is(err, p.ErrStoreCorrupt); !view.Damaged {
			w.must(err)
		}
		for id, group := range cluster.Spec.Groups {
			if program := group.Members.Program; program != nil && program.Files != nil {
				page, err := fs.ReadFile(program.Files, "page")
				w.must(err)
				view.Pages[id] = string(page)
			}
		}
		if cluster.Controller != nil {
			view.Controller = new(viewOfController(cluster.Controller))
		}
		views[name] = view
	}
	return views
}

// running returns a group whose machines run one of the commands of [commands.exec].
func running(command string, count int, membership members.Membership) clusters.Group {
	program := &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{healthCheck}}}
	return clusters.Group{
		Machines: p.NodeGroupSpec{Count: count},
		Members:  members.Group{Membership: membership, Program: program},
	}
}

func servers(command string) clusters.Groups { return clusters.Groups{"web": running(command, 3, "")} }

func database(count int) clusters.Groups {
	return clusters.Groups{"db": running("database", count, members.Quorum)}
}

func (w *world) apply(name string, groups clusters.Groups) {
	w.t.Helper()
	w.must(w.manager().Apply(w.ctx, name, clusters.Spec{Groups: groups}))
}

func (w *world) get(name string) clusters.Cluster {
	w.t.Helper()
	cluster, err := w.manager().Get(name)
	w.must(err)
	return cluster
}

// reach applies some groups, and waits until they are ready.
func (w *world) reach(name string, groups clusters.Groups) {
	w.t.Helper()
	w.apply(name, groups)
	w.await(time.Hour, name+" is ready", func() bool { return w.manager().Conditions()[name].State == "ready" })
}

func (w *world) awaitReason(limit time.Duration, name, reason string) {
	w.t.Helper()
	w.await(limit, name+" has the reason "+reason, func() bool { return string(w.manager().Conditions()[name].Reason) == reason })
}

// awaitRewrite waits until the process has changed a record of the snapshot, and expects that it has carried some texts over.
func (w *world) awaitRewrite(key string, texts ...string) {
	w.t.Helper()
	w.await(time.Hour, key+" changes", func() bool { return !bytes.Equal(w.restored[key], w.records()[key]) })
	record := string(w.records()[key])
	for _, text := range texts {
		w.assert(strings.Contains(record, text), fmt.Sprintf("%s still has %s: %q", key, text, record))
	}
}

// stopCommitsAfter lets a snapshot show a state that lasts only for a moment. Once a commit has had the text, all others fail.
func (w *world) stopCommitsAfter(text string) {
	w.store = &stoppingStore{Store: w.store, last: []byte(text)}
	w.start()
}

type stoppingStore struct {
	p.Store
	last       []byte
	hasStopped atomic.Bool
}

func (s *stoppingStore) Commit(ctx context.Context, changes []p.Record) error {
	if s.hasStopped.Load() {
		return errors.New("the process has died")
	}
	if slices.ContainsFunc(changes, func(r p.Record) bool { return bytes.Contains(r.Value, s.last) }) {
		s.hasStopped.Store(true)
	}
	return s.Store.Commit(ctx, changes)
}
