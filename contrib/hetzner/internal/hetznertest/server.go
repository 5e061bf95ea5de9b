// Package hetznertest has a test server that behaves like the Hetzner Cloud API.
//
// Comments name the document that an answer follows: "docs" is a section of
// docs.hetzner.cloud/reference/cloud, "hcloud-go" is a file of
// github.com/hetznercloud/hcloud-go v2.54.0, and "measured" is an answer of the
// real API that github.com/webcodingcat/hlab published in November 2026 ("Measured
// on the real API"). "Assumed" marks what none of them says.
package hetznertest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Type is a server type.
type Type struct {
	Name, Architecture  string  // the architecture is x86 or arm
	Cores, Memory, Disk int     // memory and disk in GB
	Price               float64 // in euros per hour, without VAT
	Locations           []string
}

// Machine is a server of the project.
type Machine struct {
	ID                    int64
	Name, Status          string // docs, List Servers, has the statuses
	Type, Location, Image string
	UserData              string
	Labels                map[string]string
}

// Server is the API of one project. Serve it with [httptest.NewServer]; its paths
// begin with /v1. Set the fields before the first request.
type Server struct {
	Types     []Type
	Locations []string
	Images    []string // each exists for x86 and for arm, with two IDs
	SSHKeys   []string // the names; the IDs count from 1
	IPv4      string   // the address of every server
	PrivateIP string   // its address in each network; default IPv4

	// CreateTime, StartTime and DeleteTime are how long the actions create_server,
	// start_server and delete_server run. An action that takes no time has
	// succeeded at the next request.
	CreateTime, StartTime, DeleteTime time.Duration

	Quota int // how many servers may exist; 0 is no limit
	Rate  int // requests per hour; raise it for tests that send many

	// ShowDeleting keeps a server visible, with the status deleting, until its
	// delete_server has succeeded. By default it is hidden at once (docs, Delete a
	// Server).
	ShowDeleting bool

	mux   http.ServeMux
	token string

	mu       sync.Mutex
	ahead    time.Duration // of the real time
	full     time.Time     // when all requests of the rate limit are available again
	machines map[int64]*machine
	actions  []*action // oldest first
	lastID   int64
	soldOut  map[[2]string]bool // by type and location
	faults   []fault
	failing  map[string][]string // codes of errors, by command
}

// New returns a server with a few types, locations and images. Requests must have
// token as their bearer token.
func New(token string) *Server {
	europe := []string{"fsn1", "nbg1", "hel1"}
	s := &Server{
		token: token, Rate: 3600, IPv4: "127.0.0.1", lastID: 100_000_000, Locations: append(europe, "ash"), Images: []string{"debian-13", "ubuntu-24.04"},
		Types: []Type{
			{"cx23", "x86", 2, 4, 40, 0.0056, europe},
			{"cax11", "arm", 2, 4, 40, 0.0064, europe},
			{"cpx22", "x86", 2, 4, 80, 0.0104, append(europe, "ash")},
		},
	}
	s.machines, s.soldOut, s.failing = map[int64]*machine{}, map[[2]string]bool{}, map[string][]string{}
	for pattern, f := range map[string]func(*http.Request) (int, any){
		"POST /v1/servers": s.create, "GET /v1/servers": s.list, "GET /v1/servers/{id}": s.get, "DELETE /v1/servers/{id}": s.destroy,
		"GET /v1/actions": s.listActions, "GET /v1/actions/{id}": s.getAction, "GET /v1/servers/{id}/actions": s.listActions,
		"GET /v1/server_types": func(r *http.Request) (int, any) { return page(r, "server_types", s.types()) },
		"GET /v1/locations":    func(r *http.Request) (int, any) { return page(r, "locations", rows(s.Locations)) },
		"GET /v1/images":       func(r *http.Request) (int, any) { return page(r, "images", s.images()) },
		"/":                    func(*http.Request) (int, any) { return refuse("not_found", "api route not found", nil) },
	} {
		s.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) { respond(w)(f(r)) })
	}
	return s
}

// ServeHTTP answers one request at a time.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settle()
	if r.Header.Get("Authorization") != "Bearer "+s.token {
		respond(w)(refuse("unauthorized", "the token you have provided is invalid", nil))
		return
	}
	if r.ContentLength == 0 && r.Header.Get("Content-Type") != "" {
		respond(w)(refuse("invalid_input", "the request declares a body, and has none", nil))
		return
	}
	var f fault
	if i := slices.IndexFunc(s.faults, func(f fault) bool { return strings.HasPrefix(r.Method+" "+r.URL.Path, f.call) }); i >= 0 {
		f = s.faults[i]
		s.faults = slices.Delete(s.faults, i, i+1)
	}
	if f.code == "rate_limit_exceeded" {
		s.full = s.now().Add(time.Hour)
	}
	switch ok := s.spend(w.Header()); {
	case !ok:
		respond(w)(refuse("rate_limit_exceeded", "rate limit exceeded", nil))
	case f.code == "":
		s.mux.ServeHTTP(w, r)
	default:
		if f.late {
			s.mux.ServeHTTP(httptest.NewRecorder(), r)
		}
		respond(w)(refuse(f.code, "the test asked for it", nil))
	}
}

// spend takes a request from the rate limit and reports whether there was one
// (docs, Rate Limiting). The limit recovers gradually, and RateLimit-Reset is when
// it has recovered completely. The real API counts actions apart (measured).
func (s *Server) spend(h http.Header) bool {
	now, each := s.now(), time.Hour/time.Duration(s.Rate)
	if s.full.Before(now) {
		s.full = now
	}
	ok := s.full.Sub(now)+each <= time.Hour
	if ok {
		s.full = s.full.Add(each)
	}
	h.Set("RateLimit-Limit", strconv.Itoa(s.Rate))
	h.Set("RateLimit-Remaining", strconv.Itoa(int((time.Hour-s.full.Sub(now))/each)))
	h.Set("RateLimit-Reset", strconv.FormatInt(s.full.Unix(), 10))
	return ok
}

// Advance moves the server's clock ahead of the real time.
func (s *Server) Advance(d time.Duration) { s.do(func() { s.ahead += d }) }

// Fail answers the next request of call with an error code and does not carry it
// out. call is a method, or a method and the start of a path: "GET /v1/actions".
// After rate_limit_exceeded the whole limit is used up, and recovers with time.
func (s *Server) Fail(call, code string) {
	s.do(func() { s.faults = append(s.faults, fault{call, code, false}) })
}

// FailLate is like Fail, but carries the request out.
func (s *Server) FailLate(call, code string) {
	s.do(func() { s.faults = append(s.faults, fault{call, code, true}) })
}

// FailAction makes the next action with a command end in an error. The server is
// then off, and it is billed.
func (s *Server) FailAction(command, code string) {
	s.do(func() { s.failing[command] = append(s.failing[command], code) })
}

// Faults returns how many faults no request or action has met yet.
func (s *Server) Faults() (n int) {
	s.do(func() {
		n = len(s.faults)
		for _, codes := range s.failing {
			n += len(codes)
		}
	})
	return n
}

// SetSoldOut says whether a type is sold out in a location.
func (s *Server) SetSoldOut(typ, location string, soldOut bool) {
	s.do(func() { s.soldOut[[2]string{typ, location}] = soldOut })
}

// Live returns the servers whose names start with prefix, ordered by ID. They are
// billed until their delete_server has succeeded.
func (s *Server) Live(prefix string) (live []Machine) {
	s.do(func() {
		for _, id := range slices.Sorted(maps.Keys(s.machines)) {
			if m := s.machines[id]; strings.HasPrefix(m.Name, prefix) {
				live = append(live, m.Machine)
			}
		}
	})
	return live
}

// SetStatus sets the status of a server that has booted.
func (s *Server) SetStatus(id int64, status string) { s.do(func() { s.machines[id].Status = status }) }

// Remove makes a server vanish, as the owner of the project can.
func (s *Server) Remove(id int64) { s.do(func() { delete(s.machines, id) }) }

func (s *Server) do(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settle()
	f()
}

func (s *Server) now() time.Time { return time.Now().Add(s.ahead) }

type object = map[string]any

type fault struct {
	call, code string
	late       bool
}

type machine struct {
	Machine
	row object // what does not change
}

type action struct {
	id, machine   int64
	command, code string // code is that of its error
	started, ends time.Time
	then          string // the status of the server after success; "" is gone
	done          bool
}

// act starts an action. Its ID has 15 digits (measured).
func (s *Server) act(m *machine, command, then string, ends time.Time) *action {
	a := &action{id: 600_000_000_000_000 + int64(len(s.actions)), machine: m.ID, command: command, then: then, started: s.now(), ends: ends}
	if codes := s.failing[command]; len(codes) > 0 {
		a.code, s.failing[command] = codes[0], codes[1:]
	}
	s.actions = append(s.actions, a)
	return a
}

// settle ends the actions that are due.
func (s *Server) settle() {
	for _, a := range s.actions {
		if a.done || a.ends.After(s.now()) {
			continue
		}
		a.done = true
		switch m := s.machines[a.machine]; {
		case m == nil:
		case a.code != "":
			// A server whose create failed stays, and may be off:
			// github.com/hetznercloud/terraform-provider-hcloud/issues/469 and 505.
			// Assumed for a failed delete.
			m.Status = "off"
		case a.then == "":
			delete(s.machines, a.machine)
		default:
			m.Status = a.then
		}
	}
}

func (a *action) json() object { // docs, Actions; hcloud-go, hcloud/schema/action.go
	row := object{
		"id": a.id, "command": a.command, "status": "running", "progress": 0, "started": stamp(a.started), "finished": nil,
		"resources": []object{{"id": a.machine, "type": "server"}}, "error": nil,
	}
	if a.done {
		row["status"], row["progress"], row["finished"] = "success", 100, stamp(a.ends)
		if a.code != "" {
			row["status"], row["error"] = "error", object{"code": a.code, "message": "Action failed"}
		}
	}
	return row
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// ref is an ID or a name. The API takes numbers and strings.
type ref string

func (r *ref) UnmarshalJSON(b []byte) error {
	if string(b) != "null" {
		*r = ref(strings.Trim(string(b), `"`))
	}
	return nil
}

// find returns the row with an ID or name, or nil.
func find(rows []object, r ref) object {
	for _, row := range rows {
		if string(r) == row["name"] || string(r) == fmt.Sprint(row["id"]) {
			return row
		}
	}
	return nil
}

// hostname is a name as in RFC 1123 (docs, Create a Server).
var hostname = regexp.MustCompile(`^(?i)[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?(\.[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)*$`)

// create accepts every ID of a firewall, network, volume or placement group.
func (s *Server) create(r *http.Request) (int, any) { // docs, Create a Server
	var c struct {
		Name             string            `json:"name"`
		ServerType       ref               `json:"server_type"`
		Image            ref               `json:"image"`
		Location         ref               `json:"location"`
		SSHKeys          []ref             `json:"ssh_keys"`
		UserData         string            `json:"user_data"`
		Labels           map[string]string `json:"labels"`
		StartAfterCreate bool              `json:"start_after_create"`
		Firewalls        []struct {
			Firewall int64 `json:"firewall"`
		} `json:"firewalls"`
		Networks       []int64 `json:"networks"`
		Volumes        []int64 `json:"volumes"`
		Automount      bool    `json:"automount"`
		PlacementGroup int64   `json:"placement_group"`
		PublicNet      struct {
			EnableIPv4 bool   `json:"enable_ipv4"`
			EnableIPv6 bool   `json:"enable_ipv6"`
			IPv4       *int64 `json:"ipv4"`
			IPv6       *int64 `json:"ipv6"`
		} `json:"public_net"`
	}
	c.Labels = map[string]string{}
	c.StartAfterCreate, c.PublicNet.EnableIPv4, c.PublicNet.EnableIPv6 = true, true, true
	body := json.NewDecoder(r.Body)
	body.DisallowUnknownFields() // finds mistakes; the API ignores such fields (assumed)
	if err := body.Decode(&c); err != nil {
		return refuse("json_error", err.Error(), nil)
	}
	typ, location := find(s.types(), c.ServerType), find(rows(s.Locations), c.Location)
	switch { // the order is assumed, the answers are measured
	case !validLabels(c.Labels):
		return invalid("labels", "invalid label key or value")
	case !hostname.MatchString(c.Name) || len(c.Name) > 253:
		return invalid("name", "name must be a valid hostname")
	case len(c.UserData) > 32<<10:
		return invalid("user_data", "Length must be between 0 and 32768.")
	case typ == nil:
		return refuse("not_found", "server type not found", nil)
	case location == nil && c.Location != "":
		return refuse("not_found", "datacenter not found", nil)
	}
	image := find(slices.DeleteFunc(s.images(), func(i object) bool { return i["architecture"] != typ["architecture"] }), c.Image)
	offered, free := false, object(nil) // the location for the server
	for _, l := range typ["locations"].([]object) {
		if location == nil || location["name"] == l["name"] {
			offered = true
			if free == nil && l["available"] == true {
				free = l
			}
		}
	}
	switch {
	case image == nil:
		return refuse("invalid_input", "image not found", object{})
	case !offered:
		return refuse("invalid_input", "unsupported location for server type", object{})
	case slices.ContainsFunc(c.SSHKeys, func(key ref) bool { return find(rows(s.SSHKeys), key) == nil }):
		return refuse("not_found", "SSH key not found", nil)
	case slices.ContainsFunc(slices.Collect(maps.Values(s.machines)), func(m *machine) bool { return m.Name == c.Name }):
		// It is taken until delete_server has succeeded: github.com/hetznercloud/cli/pull/482.
		return refuse("uniqueness_error", "server name is already used", object{})
	case s.Quota > 0 && len(s.machines) >= s.Quota:
		return refuse("resource_limit_exceeded", "server limit exceeded", object{"limits": []object{{"name": "server_limit"}}})
	case free == nil:
		return refuse("resource_unavailable", "error during placement", nil)
	}
	s.lastID++
	m := &machine{Machine: Machine{
		ID: s.lastID, Name: c.Name, Status: "initializing", Type: typ["name"].(string), Location: free["name"].(string),
		Image: image["name"].(string), UserData: c.UserData, Labels: c.Labels,
	}}
	public, private := object{"ipv4": nil, "ipv6": nil, "floating_ips": []int64{}, "firewalls": []object{}}, []object{}
	if c.PublicNet.EnableIPv4 {
		public["ipv4"] = object{"id": m.ID, "ip": s.IPv4, "blocked": false, "dns_ptr": "server.example.com"}
	}
	if c.PublicNet.EnableIPv6 { // a network, and not the address of the server
		public["ipv6"] = object{"id": m.ID, "ip": "2001:db8::/64", "blocked": false, "dns_ptr": []object{}}
	}
	for _, f := range c.Firewalls {
		public["firewalls"] = append(public["firewalls"].([]object), object{"id": f.Firewall, "status": "applied"})
	}
	for _, n := range c.Networks {
		private = append(private, object{"network": n, "ip": cmp.Or(s.PrivateIP, s.IPv4)})
	}
	m.row = object{
		"created": stamp(s.now()), "server_type": typ, "location": find(rows(s.Locations), ref(m.Location)), "image": image,
		"public_net": public, "private_net": private, "locked": false, "protection": object{"delete": false, "rebuild": false},
	}
	s.machines[m.ID] = m
	created := s.act(m, "create_server", "off", s.now().Add(s.CreateTime))
	answer := object{"server": m.json(), "action": created.json(), "next_actions": []object{}, "root_password": nil}
	if len(c.SSHKeys) == 0 {
		answer["root_password"] = "secret"
	}
	if c.StartAfterCreate { // the actions of a server run one after another (measured)
		created.then = "starting"
		start := s.act(m, "start_server", "running", created.ends.Add(s.StartTime))
		start.code = cmp.Or(start.code, created.code)
		answer["next_actions"] = []object{start.json()}
	}
	return http.StatusCreated, answer
}

func (m *machine) json() object {
	row := maps.Clone(m.row)
	row["id"], row["name"], row["status"], row["labels"] = m.ID, m.Name, m.Status, m.Labels
	return row
}

// machine returns the server that a request names, or nil.
func (s *Server) machine(r *http.Request) *machine {
	id, _ := strconv.ParseInt(r.PathValue("id"), 10, 64) // 0 is unknown
	if m := s.machines[id]; m != nil && s.visible(m) {
		return m
	}
	return nil
}

func (s *Server) visible(m *machine) bool { return m.Status != "deleting" || s.ShowDeleting }

func (s *Server) get(r *http.Request) (int, any) { // docs, Get a Server
	if m := s.machine(r); m != nil {
		return http.StatusOK, object{"server": m.json()}
	}
	return refuse("not_found", "server not found", nil)
}

func (s *Server) destroy(r *http.Request) (int, any) { // docs, Delete a Server
	m := s.machine(r)
	if m == nil {
		return refuse("not_found", "server not found", nil)
	}
	if slices.ContainsFunc(s.actions, func(a *action) bool { return a.machine == m.ID && !a.done }) {
		// docs, Errors. Seen during a power-off: github.com/jenkinsci/hetzner-cloud-plugin/pull/92.
		return refuse("locked", "cannot perform operation because server is locked", nil)
	}
	m.Status = "deleting"
	return http.StatusOK, object{"action": s.act(m, "delete_server", "", s.now().Add(s.DeleteTime)).json()}
}

func (s *Server) list(r *http.Request) (int, any) { // docs, List Servers
	selector, servers := r.FormValue("label_selector"), []object{}
	if _, err := selects(selector, nil); err != nil {
		return refuse("invalid_input", err.Error(), object{})
	}
	for _, id := range slices.Sorted(maps.Keys(s.machines)) {
		m := s.machines[id]
		if ok, _ := selects(selector, m.Labels); ok && s.visible(m) {
			servers = append(servers, m.json())
		}
	}
	return page(r, "servers", servers)
}

// listActions lists the actions of a server, also after its end, or those with the
// given IDs (docs, Actions).
func (s *Server) listActions(r *http.Request) (int, any) {
	server, actions := r.PathValue("id"), []object{}
	if server == "" && !r.URL.Query().Has("id") {
		return refuse("deprecated_api_endpoint", "API functionality was removed", nil)
	}
	for _, a := range s.actions {
		if server == fmt.Sprint(a.machine) || server == "" && slices.Contains(r.URL.Query()["id"], fmt.Sprint(a.id)) {
			actions = append(actions, a.json())
		}
	}
	return page(r, "actions", actions)
}

func (s *Server) getAction(r *http.Request) (int, any) { // docs, Get an Action
	for _, a := range s.actions {
		if r.PathValue("id") == fmt.Sprint(a.id) {
			return http.StatusOK, object{"action": a.json()}
		}
	}
	return refuse("not_found", "action not found", nil)
}

// rows returns objects with names and IDs that count from 1.
func rows(names []string) (all []object) {
	for i, name := range names {
		all = append(all, object{"id": i + 1, "name": name})
	}
	return all
}

func (s *Server) types() (all []object) { // hcloud-go, hcloud/schema/server_type.go
	for i, t := range s.Types {
		locations, prices := []object{}, []object{}
		for _, l := range t.Locations {
			sold := s.soldOut[[2]string{t.Name, l}]
			locations = append(locations, object{"id": slices.Index(s.Locations, l) + 1, "name": l, "available": !sold, "recommended": !sold, "deprecation": nil})
			hourly := object{"net": fmt.Sprintf("%.4f", t.Price), "gross": fmt.Sprintf("%.4f", t.Price*1.19)} // strings
			prices = append(prices, object{"location": l, "price_hourly": hourly})
		}
		all = append(all, object{
			"id": i + 1, "name": t.Name, "architecture": t.Architecture, "cores": t.Cores, "memory": t.Memory, "disk": t.Disk,
			"cpu_type": "shared", "storage_type": "local", "locations": locations, "prices": prices,
		})
	}
	return all
}

func (s *Server) images() (all []object) { // hcloud-go, hcloud/schema/image.go
	for _, name := range s.Images {
		for _, architecture := range []string{"x86", "arm"} {
			all = append(all, object{"id": len(all) + 1, "name": name, "type": "system", "status": "available", "architecture": architecture})
		}
	}
	return all
}

// page answers with a page of the rows that pass the filters (docs, Pagination and
// the lists). Rows are ordered by ID, and the parameter sort is ignored.
func page(r *http.Request, key string, rows []object) (int, any) {
	for _, filter := range []string{"name", "status", "architecture"} {
		if want := r.URL.Query()[filter]; want != nil {
			rows = slices.DeleteFunc(rows, func(row object) bool { return !slices.Contains(want, fmt.Sprint(row[filter])) })
		}
	}
	number, _ := strconv.Atoi(r.FormValue("page"))
	size, _ := strconv.Atoi(r.FormValue("per_page"))
	if number = max(number, 1); size < 1 {
		size = 25
	}
	size = min(size, 50)
	last := max((len(rows)+size-1)/size, 1)
	meta := object{"page": number, "per_page": size, "previous_page": nil, "next_page": nil, "last_page": last, "total_entries": len(rows)}
	if number > 1 && number <= last {
		meta["previous_page"] = number - 1
	}
	if number < last {
		meta["next_page"] = number + 1
	}
	from := min((number-1)*size, len(rows))
	return http.StatusOK, object{key: append([]object{}, rows[from:min(from+size, len(rows))]...), "meta": object{"pagination": meta}}
}

// statuses has the HTTP status of each error code (docs, Errors and Create a Server).
var statuses = map[string]int{
	"json_error": 400, "unauthorized": 401, "forbidden": 403, "maintenance": 403, "resource_limit_exceeded": 403, "not_found": 404,
	"uniqueness_error": 409, "conflict": 409, "deprecated_api_endpoint": 410, "resource_unavailable": 412, "invalid_input": 422,
	"service_error": 422, "placement_error": 422, "locked": 423, "protected": 423, "rate_limit_exceeded": 429, "server_error": 500,
	"bad_gateway": 502, "unavailable": 503, "timeout": 504,
}

func refuse(code, message string, details any) (int, any) {
	return statuses[code], object{"error": object{"code": code, "message": message, "details": details}}
}

func invalid(field, message string) (int, any) {
	fields := []object{{"name": field, "messages": []string{message}}}
	return refuse("invalid_input", fmt.Sprintf("invalid input in field '%s'", field), object{"fields": fields})
}

func respond(w http.ResponseWriter) func(status int, answer any) {
	return func(status int, answer any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		json.NewEncoder(w).Encode(answer)
	}
}
