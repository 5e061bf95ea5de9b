// Package compat uses only the public API of a release. check.sh builds it twice. The
// tests TestWrite* of one build fill the current directory, and the tests TestRead* of the
// other build continue from there. It is a test binary because time is virtual in those.
//
// A program consists of the files of this directory, which use the API of the oldest
// release, and those of some directories below it, which use the API of the release in their name.
package compat

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

var (
	rollback = flag.Bool("rollback", false, "the writer is the later build, so a format may be refused by its version number")
	writer   = flag.String("writer", "", "the other build, for tests that run both at once")
)

// notes is what the writer read back from its own files.
type notes struct {
	At           time.Time
	Opened       any // shape, state and bill of the store
	Billed       any // by the journal
	JournalLines int
}

type service struct {
	*p.Controller
	t       *testing.T
	ctx     context.Context
	cloud   *cloud
	running bool
	pool    any // a *pool.Pool or a *farm, which the oldest release lacks
}

// suite is a service and the states in which one build hands its store to the other.
type suite struct {
	configure func(*service) p.ControllerConfig // the same at each start
	begin     func(*service)                    // leads to the start of every state
	states    []state
}

// One build runs before and is cut off. The other build starts a minute later and runs
// after. Then the cluster must have converged.
type state struct {
	name          string
	before, after func(*service)
}

func (u suite) open(t *testing.T, dir string, c *cloud) *service {
	store, err := boltstore.Open(filepath.Join(dir, "fleet.db"))
	must(t, err)
	journal, err := os.OpenFile(filepath.Join(dir, "journal.jsonl"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(t, err)
	t.Cleanup(func() { store.Close(); journal.Close() })
	s := &service{t: t, ctx: t.Context(), cloud: c}
	config := u.configure(s)
	config.Store, config.Journal = store, journal
	s.Controller, err = p.NewController(config)
	must(t, err)
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

func (s *service) opened() any {
	return plain(s.t, map[string]any{"shape": s.Shape(), "state": s.Snapshot(), "billed": s.Billed()})
}

func (s *service) wait(d time.Duration) {
	if !s.running {
		s.running = true
		go s.Run(s.ctx)
	}
	time.Sleep(d)
	synctest.Wait()
}

func (s *service) must(err error) { s.t.Helper(); must(s.t, err) }
func (s *service) update(f func(*p.ClusterShape)) {
	s.must(s.Update(s.ctx, f))
	s.wait(10 * time.Second)
}
func (s *service) count(n int) { s.update(func(c *p.ClusterShape) { c.Group("w").Count = n }) }
func (s *service) image(name string) {
	s.update(func(c *p.ClusterShape) { c.Group("w").Shape.Image = name })
}

func (s *service) vanish(slot string) {
	defer s.cloud.lock()()
	maps.DeleteFunc(s.cloud.Machines, func(_ p.ProviderLeaseID, m machine) bool { return m.Slot == slot })
}

func (s *service) expect(d time.Duration, want string) {
	s.t.Helper()
	s.wait(d)
	if got := s.cloud.changes(); got != want {
		s.t.Fatalf("%s; want: %s", got, want)
	}
}

func (s *service) expectPause(afterResume string) {
	s.t.Helper()
	s.expect(2*time.Hour, nothing)
	s.must(s.Resume(s.ctx))
	s.expect(time.Hour, afterResume)
}

// expectRestOfRollout expects that only the old machines are replaced, and that the one of
// the surge goes.
func (s *service) expectRestOfRollout(image string) {
	s.t.Helper()
	want := cloud{destroyed: []string{"w-3:" + image}}
	for _, m := range s.cloud.Machines {
		if m.Image == "v1" {
			want.rented, want.destroyed = append(want.rented, m.Slot+":"+image), append(want.destroyed, m.Slot+":v1")
		}
	}
	if n := len(want.rented); n == 0 || n == 3 {
		s.t.Fatalf("the rollout is not half done: %v", s.cloud.Machines)
	}
	s.expect(2*time.Hour, want.changes())
}

// write fills a directory for each state.
func (u suite) write(t *testing.T) {
	for _, state := range u.states {
		virtual(t, state.name, func(t *testing.T) {
			live := t.TempDir()
			s := u.open(t, live, newCloud())
			u.begin(s)
			state.before(s)
			must(t, os.CopyFS(state.name, os.DirFS(live))) // all goroutines wait, so this is what kill -9 leaves
			save(t, state.name+"/cloud.json", s.cloud)
			save(t, state.name+"/state.json", s.Snapshot())
			journal := read(t, state.name+"/journal.jsonl")
			billed, err := p.BilledInJournal(bytes.NewReader(journal))
			must(t, err)
			report, err := p.Replay(bytes.NewReader(journal))
			must(t, errors.Join(err, report.Difference))
			save(t, state.name+"/notes.json", notes{time.Now(), u.open(t, copyOf(t, live), newCloud()).opened(), billed, report.Lines})
		})
	}
}

// read continues from the directories of write.
func (u suite) read(t *testing.T) {
	for _, state := range u.states {
		var n notes
		load(t, state.name+"/notes.json", &n)
		virtual(t, state.name+":store-is-whole", func(t *testing.T) {
			time.Sleep(time.Until(n.At))
			same(t, "", n.Opened, u.open(t, copyOf(t, state.name), newCloud()).opened())
		})
		virtual(t, state.name+":continues", func(t *testing.T) {
			time.Sleep(time.Until(n.At) + time.Minute)
			c := newCloud()
			load(t, state.name+"/cloud.json", c)
			s := u.open(t, copyOf(t, state.name), c)
			state.after(s)
			s.expect(time.Hour, nothing)
			if now := s.Status(); !now.Converged || now.Billed != len(c.Machines) || now.Ready != len(c.Machines) {
				t.Fatalf("the provider has %d machines, and the cluster says: %v", len(c.Machines), s.ExplainCluster())
			}
		})
		t.Run(state.name+":state-json", func(t *testing.T) {
			var want map[string]any
			load(t, state.name+"/state.json", &want)
			var got p.ClusterState
			err := json.Unmarshal(read(t, state.name+"/state.json"), &got)
			if *rollback && errors.Is(err, p.ErrInvalidState) && strings.Contains(err.Error(), fmt.Sprint("schema ", want["schema"])) {
				t.Skip("note: no rollback:", err)
			}
			must(t, err)
			same(t, "", want, plain(t, &got))
		})
		t.Run(state.name+":journal", func(t *testing.T) {
			journal := read(t, state.name+"/journal.jsonl")
			billed, err := p.BilledInJournal(bytes.NewReader(journal))
			must(t, err)
			same(t, "billed", n.Billed, plain(t, billed))
			report, err := p.Replay(bytes.NewReader(journal))
			if *rollback && errors.Is(err, p.ErrJournalCorrupt) && strings.Contains(err.Error(), "unknown observation") {
				t.Skip("note: no replay after a rollback:", err) // docs/compatibility.md allows it
			}
			must(t, err)
			if report.Difference != nil { // docs/guarantees.md allows it
				t.Log("note: the replay decides differently:", report.Difference)
			} else if report.Lines != n.JournalLines {
				t.Fatalf("%d lines are replayed, want %d", report.Lines, n.JournalLines)
			}
		})
	}
}

// sameAsSaved compares each value in a file of the writer with that in got, as a subtest.
func sameAsSaved[V any](t *testing.T, file string, got map[string]V) {
	var written map[string]any
	load(t, file, &written)
	for _, key := range slices.Sorted(maps.Keys(written)) {
		t.Run(key, func(t *testing.T) { same(t, key, written[key], plain(t, got[key])) })
	}
}

// same compares two JSON values. That of the later build may have more keys.
func same(t *testing.T, path string, written, got any) {
	t.Helper()
	switch w := written.(type) {
	case map[string]any:
		if g, ok := got.(map[string]any); ok {
			older := w
			if *rollback {
				older = g
			}
			for _, key := range slices.Sorted(maps.Keys(older)) {
				if key != "schema" {
					same(t, path+"."+key, w[key], g[key])
				}
			}
			return
		}
	case []any:
		if g, ok := got.([]any); ok && len(g) == len(w) {
			for i := range w {
				same(t, fmt.Sprintf("%s[%d]", path, i), w[i], g[i])
			}
			return
		}
	default:
		if written == got {
			return
		}
	}
	t.Fatalf("%s is %.200q, the writer had %.200q", path, fmt.Sprint(got), fmt.Sprint(written))
}

func virtual(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// must fails on an error, unless the release refuses a later format by its version.
func must(t *testing.T, err error) {
	t.Helper()
	if *rollback && (errors.Is(err, p.ErrStoreVersion) || errors.Is(err, p.ErrJournalSchema)) {
		t.Skip("note: no rollback:", err)
	} else if err != nil {
		t.Fatal(err)
	}
}

func copyOf(t *testing.T, dir string) string {
	to := t.TempDir()
	must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

func plain(t *testing.T, v any) (out any) {
	text, err := json.Marshal(v)
	must(t, err)
	must(t, json.Unmarshal(text, &out))
	return out
}

func save(t *testing.T, name string, v any) {
	text, err := json.Marshal(v)
	must(t, err)
	must(t, os.WriteFile(name, text, 0o600))
}

func read(t *testing.T, name string) []byte {
	text, err := os.ReadFile(name)
	must(t, err)
	return text
}

func load(t *testing.T, name string, v any) { t.Helper(); must(t, json.Unmarshal(read(t, name), v)) }
