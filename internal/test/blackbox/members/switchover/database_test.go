// This file models a primary with asynchronous standbys, and the four commands that a user has to write for it.

package switchover_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members/memberstest"
)

// server is the disk of one machine, and its database process.
type server struct {
	key      key
	image    string
	process  context.Context // nil before the first start
	gone     bool
	founds   bool
	hasData  bool
	checks   int // that have passed
	rows     []int
	upstream *server // nil on a primary
	fenced   bool    // it was the primary, and is handing over to upstream
}

func (s *server) runs() bool {
	return s != nil && !s.gone && s.process != nil && s.process.Err() == nil
}
func (s *server) answers() bool   { return s.runs() && s.hasData }
func (s *server) isPrimary() bool { return s.answers() && s.upstream == nil }

// A leaveFlaw is a mistake in the leave command. The zero value is none.
type leaveFlaw int

const (
	doesNothing leaveFlaw = iota + 1
	trustsHeir            // it succeeds without asking whether the heir takes writes
	refuses               // it fails before it has changed anything
)

func isPrefix(a, b []int) bool {
	return len(a) <= len(b) && (len(a) == 0 || a[len(a)-1] == b[len(a)-1])
}

// promote checks that no other disk belongs to a primary, even on a machine that is off.
func (w *world) promote(s *server) {
	d := w.of(s.key.Run)
	for _, o := range d.servers {
		if o != s && !o.gone && o.hasData && o.upstream == nil {
			w.violate("%v and %v are both writable", s.key, o.key)
		}
	}
	s.hasData, s.upstream, s.fenced = true, nil, false
	d.promotions++
}

// peers reads the members file. It returns the other members, the oldest first, and those of them that are starting.
func (w *world) peers(p *memberstest.Process) (all []*server, starting map[*server]bool) {
	text, err := p.ReadFile(p.Env["PHONEHOME"] + "/members")
	if err != nil {
		w.violate("%v has no list: %v", p.Key, err)
	}
	starting = map[*server]bool{}
	for line := range strings.Lines(string(text)) {
		var group, host, state string
		var index int
		k := key{Run: p.Key.Run}
		if _, err := fmt.Sscan(line, &group, &index, &k.Attempt, &host, &state); err != nil {
			w.violate("%v cannot read the line %q of its list: %v", p.Key, line, err)
		}
		if k.Node = provisioning.NewLogicalNodeID("db", index); k != p.Key {
			all = append(all, w.server(k))
			starting[w.server(k)] = state == "starting"
		}
	}
	slices.SortFunc(all, func(a, b *server) int { return int(a.key.Attempt) - int(b.key.Attempt) })
	return all, starting
}

func primaryAmong(all []*server) *server {
	if i := slices.IndexFunc(all, (*server).isPrimary); i >= 0 {
		return all[i]
	}
	return nil
}

func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

func (w *world) exec(ctx context.Context, p *memberstest.Process) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	wait := func(d time.Duration) bool {
		w.mu.Unlock()
		defer w.mu.Lock()
		return sleep(ctx, d)
	}
	if p.Args[0] == "idle" { // the command of another group
		w.idleStarts++
		for wait(time.Hour) {
		}
		return 0
	}
	s, ok := w.server(p.Key), false
	switch p.Args[0] {
	case "serve":
		ok = w.serve(ctx, p, s, wait)
	case "check": // a standby is healthy only while it streams from a primary
		ok = s.isPrimary() || s.answers() && s.upstream.isPrimary() && len(s.upstream.rows)-len(s.rows) < 10
		if ok {
			s.checks++
		}
	case "change":
		ok = (w.changeTime == 0 || wait(w.changeTime)) && w.change(p, s)
	case "leave":
		ok = w.handOver(p, s, wait)
	}
	if ok {
		return 0
	}
	return 1
}

func (w *world) serve(ctx context.Context, p *memberstest.Process, s *server, wait func(time.Duration) bool) bool {
	if s.image = p.Spec.Shape.Image; s.image == "bad" {
		return false
	}
	s.process, s.founds = ctx, p.Env["SWACTOR_FOUNDING"] == "1"
	d := w.of(s.key.Run)
	founders := slices.DeleteFunc(slices.Clone(d.servers), func(o *server) bool { return !o.founds || !o.runs() })
	d.mostFounders = max(d.mostFounders, len(founders))
	for copied := time.Duration(0); ; {
		peers, _ := w.peers(p)
		switch primary := primaryAmong(peers); {
		case s.image == w.sickImage && w.sickExits:
			return false
		case s.gone, s.image == w.sickImage:
		case !s.hasData && primary != nil && (!w.stuckCopies || s.image == "v1"):
			if copied += 3 * time.Second; copied >= w.copyTime || p.Env["SWACTOR_FOUNDING"] == "1" {
				s.hasData, s.upstream, s.rows = true, primary, slices.Clone(primary.rows)
			}
		case !s.hasData && (len(peers) == 0 || peers[0].key.Attempt > s.key.Attempt):
			if w.promote(s); p.Env["SWACTOR_FOUNDING"] != "1" { // it restores a backup
				w.of(s.key.Run).restores++
			}
		case !s.hasData:
			copied = 0
		case s.upstream == nil:
		case primary != nil:
			if !isPrefix(s.rows, primary.rows) {
				w.violate("%v has rows that the primary %v lacks", s.key, primary.key)
			}
			n := min(max(len(primary.rows)-w.lag, len(s.rows)), len(primary.rows))
			s.upstream, s.fenced, s.rows = primary, false, primary.rows[:n:n]
		}
		if !wait(3 * time.Second) {
			return true
		}
	}
}

// change promotes the oldest member once the machine of the primary no longer exists.
func (w *world) change(p *memberstest.Process, s *server) bool {
	peers, starting := w.peers(p)
	if !s.hasData || s.upstream == nil || slices.Contains(peers, s.upstream) || primaryAmong(peers) != nil {
		return true
	}
	if slices.ContainsFunc(peers, func(o *server) bool { return o.key.Attempt < s.key.Attempt || !o.answers() && !starting[o] }) {
		return false
	}
	for _, o := range peers {
		if o.answers() && len(o.rows) > len(s.rows) {
			s.rows = slices.Clone(o.rows)
		}
	}
	w.promote(s)
	return true
}

// handOver stops the writes for good, lets the standbys catch up, and only then promotes one.
func (w *world) handOver(p *memberstest.Process, s *server, wait func(time.Duration) bool) bool {
	peers, _ := w.peers(p)
	if w.leave == doesNothing {
		return true
	}
	if w.leave == refuses {
		w.phase = refused
		return false
	}
	if s.isPrimary() {
		for _, o := range peers {
			if o.answers() && o.upstream == s {
				s.upstream, s.fenced, w.phase = o, true, fenced
				break
			}
		}
		if !wait(w.fenceTime) {
			return false
		}
	}
	if target := s.upstream; s.fenced && s.answers() && target.answers() && target.upstream == s {
		for _, o := range peers {
			if o.answers() && o.upstream == s {
				o.rows, o.upstream = slices.Clone(s.rows), target
			}
		}
		w.promote(target)
		if w.phase = promoted; !wait(w.promoteTime) {
			return false
		}
	}
	if w.leave == trustsHeir {
		return true
	}
	primary := primaryAmong(peers)
	return s.answers() && s.upstream != nil && primary != nil && isPrefix(s.rows, primary.rows)
}
