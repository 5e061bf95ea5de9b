//go:build proof

// This file rents the machines of the other customers, and runs their scripts. Their commands always work.

package judge

import (
	"context"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/supervise/scriptmodel"
	"github.com/swactor/provisioning/phonehome"
)

// A guest is a machine of another customer. Only a cut that hits all machines hits it too.
type guest struct {
	*machine
	owner    *customer
	role     role
	slot     int
	isHidden bool // from the lists of the provider, although it is billed

	isSick         bool // which only the hook Check can tell
	seemsSickUntil time.Duration

	phonedAt         time.Duration
	fetched, program string // the commands of the last fetch and of the last start
}

func (g *guest) String() string { return fmt.Sprintf("%v of %v", g.machine, g.owner) }

func (d *desk) hasGuests(c *customer) bool {
	return slices.ContainsFunc(d.guests, func(g *guest) bool { return g.owner == c })
}

func (d *desk) isCustomerRun(run provisioning.RunID) bool {
	return slices.ContainsFunc(d.customers, func(c *customer) bool { return c.run == run })
}

func (d *desk) guestWith(key provisioning.ExternalKey) *guest {
	if i := slices.IndexFunc(d.guests, func(g *guest) bool { return g.key == key }); i >= 0 {
		return d.guests[i]
	}
	return nil
}

// customerBackend is phonehome. Its calls that wait for a report have to take their turn before they return.
type customerBackend struct {
	*phonehome.Backend
	world *world
}

func (b customerBackend) DrainNode(ctx context.Context, req provisioning.DrainNodeRequest) error {
	defer b.world.takeTurn(string(req.Lease))
	return b.Backend.DrainNode(ctx, req)
}

func (b customerBackend) CancelBootstrap(ctx context.Context, req provisioning.CancelBootstrapRequest) error {
	defer b.world.takeTurn(string(req.Lease))
	return b.Backend.CancelBootstrap(ctx, req)
}

// sharedProvider is the provider of all clusters. The manager calls it from its own goroutines too, so each call takes its turn.
type sharedProvider struct{ homeProvider }

func (b sharedProvider) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (result provisioning.CreateLeaseResult, err error) {
	name := clusters.NameFromContext(ctx)
	b.takeTurn("create " + req.Key.Token())
	if b.hooks != nil && b.caller.leads() && !req.AdoptOnly {
		b.judgeHookedRent(ctx, name, req.Key)
	}
	if name == judgedName {
		return b.backend.CreateLease(ctx, req)
	}
	b.transcribeCall("CreateLease", []any{name, req.Key, req.Spec.Shape, req.AdoptOnly})
	find := func() *machine {
		if i := slices.IndexFunc(b.witnesses, func(m *machine) bool { return m.key == req.Key }); i >= 0 {
			return b.witnesses[i]
		} else if g := b.desk.guestWith(req.Key); g != nil {
			return g.machine
		}
		return nil
	}
	existed := find() != nil
	err = b.callProvider(func() error {
		switch m := find(); {
		case m != nil && b.listed(m):
			result.Lease = m.lease
		case m != nil:
			return errUnsettled // B3
		case req.AdoptOnly:
			return provisioning.ErrNothingToAdopt
		case b.during(soldOut):
			return provisioning.Rejected(provisioning.ErrCapacity)
		case isWitness(req.Key):
			req.Spec.GroupID = b.groups[0].spec.GroupID // it belongs to no group anyway
			result.Lease = b.rentWitness(req, &image{name: name}).lease
		default:
			result.Lease = b.rentGuest(name, req).lease
		}
		return nil
	})
	if err != nil && !b.caller.dead && isWitness(req.Key) {
		b.noteRefusedWitness()
	}
	if existed && b.during(lockedOut) && err != nil {
		err = provisioning.Ambiguous(err) // Rejected would promise that nothing exists
	}
	return result, err
}

func (w *world) rentGuest(name string, req provisioning.CreateLeaseRequest) *guest {
	g := &guest{owner: w.customerOf(name, req.Key.Run), role: role(req.Spec.GroupID), slot: req.Spec.Index}
	g.machine = &machine{key: req.Key, lease: provisioning.ProviderLeaseID(fmt.Sprintf("c%d-%d", g.owner.number, req.Key.Attempt) + req.Key.Token()[:6]),
		index: 1, image: &image{name: req.Spec.Shape.Image}, createdAt: w.now, health: running}
	g.header = http.Header{"Authorization": {"Bearer " + home.Credential(g.key)}}
	w.logf("%v is rented", g)
	w.judgeGuestRent(g)
	w.desk.guests = append(w.desk.guests, g)
	w.after(25*time.Second, func() { w.runGuest(g) })
	return g
}

func isOfGuest(lease provisioning.ProviderLeaseID) bool { return strings.HasPrefix(string(lease), "c") }

func (b sharedProvider) LookupEndpoint(ctx context.Context, req provisioning.LookupEndpointRequest) (result provisioning.LookupEndpointResult, err error) {
	if !isOfGuest(req.Lease) {
		return b.homeProvider.LookupEndpoint(ctx, req)
	}
	b.takeTurn(string(req.Lease))
	err = b.callProvider(func() (err error) {
		g := b.desk.guestWith(req.Key)
		if g == nil || g.isHidden {
			return provisioning.ErrLeaseLost
		}
		result, err = b.endpointOf(g.machine)
		return err
	})
	return result, err
}

func (b sharedProvider) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	b.takeTurn("destroy " + req.Key.Token())
	g := b.desk.guestWith(req.Key)
	if g == nil && !isOfGuest(req.Lease) {
		return b.backend.DestroyLease(ctx, req)
	}
	b.transcribeCall("DestroyLease", req.Key)
	return b.callProvider(func() error {
		if g == nil || g.health == gone {
			return nil
		}
		b.judgeGuestEnd(g, "is destroyed")
		if g.health, g.isHidden = gone, b.cluster.defect == keepsCustomers; !g.isHidden {
			b.desk.guests = slices.DeleteFunc(b.desk.guests, func(other *guest) bool { return other == g })
		}
		return nil
	})
}

func (b sharedProvider) ListMachines(ctx context.Context, run provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		b.takeTurn("list " + string(run))
		var list []provisioning.Machine
		err := b.callProvider(func() error {
			list = b.listRun(run)
			return nil
		})
		if err != nil {
			yield(provisioning.Machine{}, err)
			return
		}
		if clusters.NameFromContext(ctx) == judgedName {
			b.noteList()
		}
		for _, m := range list {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (w *world) listRun(run provisioning.RunID) []provisioning.Machine {
	list := w.listMachines()
	for _, g := range w.desk.guests {
		if w.listed(g.machine) && !g.isHidden {
			list = append(list, provisioning.Machine{Lease: g.lease, Key: g.key, CreatedAt: epoch.Add(g.createdAt)})
		}
	}
	return slices.DeleteFunc(list, func(m provisioning.Machine) bool { return m.Key.Run != run })
}

// runGuest is one interval of both scripts. No report is held, so an order takes up to an interval.
func (w *world) runGuest(g *guest) {
	if g.health != running || w.over {
		return
	}
	w.after(memberInterval, func() { w.runGuest(g) })
	hadJoined := g.joined
	if g.started && !g.stopped {
		w.runGuestPass(g)
	}
	if g.joined != hadJoined || w.now-g.phonedAt >= home.Interval || !g.started {
		w.phoneAsGuest(g)
	}
}

// postAsGuest returns "" if the service does not answer with a success.
func (w *world) postAsGuest(g *guest, to func(*process) http.Handler, r *http.Request) (body string, status int) {
	if w.process == nil || !w.reachable(g.machine) {
		return "", 0
	}
	answer := httptest.NewRecorder()
	to(w.process).ServeHTTP(answer, r)
	synctest.Wait()
	w.transcribeAnswer(g.machine, answer)
	if answer.Code != http.StatusOK {
		return "", answer.Code
	}
	return answer.Body.String(), answer.Code
}

func (p *process) membersHandler() http.Handler { return p.members }

func (w *world) phoneAsGuest(g *guest) {
	phone := func(form string) string {
		answer, _ := w.postAsGuest(g, (*process).homeHandler, &http.Request{Method: http.MethodPost, Header: g.header, Body: io.NopCloser(strings.NewReader(form))})
		return answer
	}
	if !g.loaded {
		loop := phone("script=1")
		g.badge = badgeIn(loop)
		if g.loaded = strings.HasSuffix(loop, "# end\n"); !g.loaded {
			return
		}
	}
	form := "agent=" + string(g.lease) + "&state=" + w.state(g.machine) + "&badge=" + g.badge + g.bootFields()
	if g.model.HasData {
		form += "&data=1"
	}
	g.phonedAt = w.now
	switch order := strings.TrimSpace(phone(form)); {
	case strings.HasPrefix(order, "every-boot\n"):
		g.wasArmed, g.started = true, true
	case order == "run":
		g.started = true
	case (order == "drain" || order == "stop") && !g.stopped:
		w.judgeGuestEnd(g, "is told to "+order)
		g.stopped, g.phonedAt = true, 0
	}
}

func (w *world) runGuestPass(g *guest) {
	m := &g.model
	if m.BeginPass(w.now); m.Running {
		m.TakeCheck()
		m.Check(true, w.now)
	}
	if m.Rouse(); m.BeginReport() {
		answer, status := w.postAsGuest(g, (*process).membersHandler, g.request(w.compose(g.machine)))
		had := m.Have
		if m.Hear(answer, w.now); m.Have != had {
			w.judgeGuestList(g)
		}
		g.heard = g.heard || status == http.StatusOK && m.Served
	}
	switch action := m.Obey(w.now, g.program != ""); action {
	case scriptmodel.CarryOn:
	case scriptmodel.StartCommand:
		if m.HasNewRelease() {
			g.program = g.fetched
		}
		m.Start(w.now, false)
		w.judgeGuestStart(g)
	default:
		w.judgeGuestStop(g, action)
		m.BeginStop(w.now)
		m.FinishStop()
	}
	m.BeginChange()
	if digest := m.ProgramToFetch(); digest != "" {
		w.fetchAsGuest(g, digest)
	}
	g.joined = m.Ready
}

var customerCommand = regexp.MustCompile(`customer\d+-program\d+`)

func (w *world) fetchAsGuest(g *guest, digest string) {
	fetch := func(query string) (string, int) {
		return w.postAsGuest(g, (*process).membersHandler, &http.Request{Method: http.MethodPost, URL: &url.URL{RawQuery: query}, Header: g.header, Body: http.NoBody})
	}
	words, status := fetch("program=" + digest)
	if files := filesPattern.FindStringSubmatch(words); files != nil {
		_, status = fetch("files=" + files[1])
	}
	switch status {
	case http.StatusOK:
		g.fetched = customerCommand.FindString(words)
		g.model.TakeHooks(digest)
	case http.StatusNotFound:
		g.model.FailedFetches++
	}
}
