// This file adds gangs to the stories, with the script that their ranks run.

package outcomes

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func init() { starters[gangGroup] = startGang }

const (
	rankInterval = 5 * second
	// patientReports is how often the script waits before it calls the machine ready.
	patientReports = 120
)

// A gang runs a job while all its ranks work in the same round. The job counts as that of its first rank.
type gang struct {
	group   *group
	handler http.Handler
	ranks   []*rank // whose machines exist and have booted
}

func startGang(_ context.Context, g *group, config *p.ControllerConfig) (tenant, error) {
	declared := members.Group{ID: g.id, Membership: members.Gang}
	if g.w.has(headAway) {
		declared.Needs = []p.NodeGroupID{neighborGroup}
	}
	keeper, err := members.New(declared)
	if err != nil {
		return tenant{}, err
	}
	var spec p.NodeGroupSpec
	g.w.locked(func() { spec = g.spec() })
	spec.Count, spec.Boot = g.max, members.Boot(members.Commands{Command: []string{"train"}})
	spec.Rollout = p.Rollout{MaxUnavailable: p.Percent(100), HaltAfter: 3}
	config.Shape.Groups = append(config.Shape.Groups, spec)
	*config = keeper.Configure(*config)

	whole := &gang{group: g, handler: keeper.Handler(identifyShim)}
	return tenant{
		setGroup: func(ctx context.Context, update updateFunc, spec p.NodeGroupSpec) error {
			return update(ctx, func(shape *p.ClusterShape) { shape.Group(g.id).Shape = spec.Shape })
		},
		startShim: func(m *machine) {
			r := &rank{gang: whole, machine: m}
			m.delaysJoin, whole.ranks = true, append(whole.ranks, r)
			g.w.goroutines.Go(func() { r.run(g.w.ctx) })
		},
	}, nil
}

// review starts or breaks the job after a rank has changed.
func (g *gang) review() {
	idles := func(r *rank) bool { return !r.running || r.health != "passed" || r.round != g.ranks[0].round }
	works := len(g.ranks) == g.group.max && !slices.ContainsFunc(g.ranks, idles)
	for _, r := range g.ranks {
		if m := r.machine; m.isFirstRank() && m.fate == alive {
			if m.isOnline = works; !works && len(m.jobs) > 0 {
				g.group.interrupt(m.jobs[0], broken)
			}
		}
	}
	g.group.dispatch()
}

// A rank has the state that the script of 85e4f813 reports.
type rank struct {
	gang    *gang
	machine *machine

	started, served, running bool
	health, round, have      string
	exits, status            int
	waited, rest             int // in intervals
}

// run reports and follows the orders in the answers, until the machine is drained or gone.
func (r *rank) run(ctx context.Context) {
	m, w := r.machine, r.machine.w
	ctx = context.WithValue(ctx, senderKey{}, m.key)
	for pause := second; sleep(ctx, pause+w.stagger("rank", m.number)); pause = rankInterval {
		var form url.Values
		w.locked(func() {
			if m.isGone() || m.isDraining {
				r.gang.ranks = remove(r.gang.ranks, r)
			} else {
				r.check()
				form = r.report()
			}
			r.gang.review()
		})
		if form == nil {
			return
		}
		answer := httptest.NewRecorder()
		r.gang.handler.ServeHTTP(answer, (&http.Request{Method: http.MethodPost, PostForm: form, Form: form, Body: http.NoBody}).WithContext(ctx))
		if answer.Code == http.StatusOK {
			w.locked(func() { r.obey(answer.Body.String()) })
		}
	}
}

// check finds out what the command has done in the last interval.
func (r *rank) check() {
	switch r.rest--; {
	case !r.running:
	case r.machine.version.has(badRank) && r.machine.isFirstRank():
		r.machine.w.tell("the command of %s exits", r.machine)
		r.running, r.health, r.status, r.rest = false, "failed", 1, min(3, 1+2*r.exits)
		r.exits++
	default:
		r.health, r.served = "passed", true
		r.becomeReady()
	}
}

func (r *rank) report() url.Values {
	form := url.Values{"health": {r.health}, "exits": {fmt.Sprint(r.exits)}, "status": {fmt.Sprint(r.status)},
		"round": {r.round}, "have": {r.have}, "applied": {r.have}}
	for name, holds := range map[string]bool{"started": r.started, "served": r.served, "running": r.running} {
		if holds {
			form.Set(name, "1")
		}
	}
	return form
}

// obey follows an answer, which has an assignment of shell in each line. A new machine gets the script of its service,
// so it also knows swactor_ready, which 85e4f813 never sends.
func (r *rank) obey(answer string) {
	value := func(name string) string {
		_, rest, _ := strings.Cut(answer, "\n"+name+"=")
		line, _, _ := strings.Cut(rest, "\n")
		return line
	}
	switch r.have = value("version"); value("order") {
	case "stop":
		r.running, r.health = false, ""
	case "wait":
		if r.waited++; r.waited >= patientReports || value("swactor_ready") != "" {
			r.becomeReady()
		}
	case "run":
		if !r.running && r.rest <= 0 {
			r.started, r.running, r.health, r.round = true, true, "", value("next")
		}
	default:
		panic("the script cannot read the answer " + answer)
	}
}

func (r *rank) becomeReady() {
	if m := r.machine; m.delaysJoin {
		m.delaysJoin = false
		m.reportBoot()
	}
}
