// Package vasttest has a test server that behaves like the HTTP API of vast.ai.
//
// Comments name the document that an answer follows: "docs" is a page of
// docs.vast.ai, "openapi" is a file in api-reference/openapi/yaml of
// github.com/vast-ai/docs, and "CLI" is a file of github.com/vast-ai/vast-cli.
// "Assumed" marks what none of them says.
package vasttest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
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

// TooFrequent is the body of an answer with status 429 (docs,
// rate-limits-and-errors). Use it with [Server.Fail].
const TooFrequent = "API requests too frequent"

// Offer is a machine for rent. It can run one instance. Prices are in dollars per
// hour, and a bid must reach MinBid.
type Offer struct {
	ID                            int64
	GPUName                       string
	GPURAM, DiskSpace             float64 // in MB and GB
	InetDown, InetUp, Reliability float64
	Price, MinBid                 float64
	Verified                      bool
	EndDate                       int64 // in seconds since 1970; 0 is never
}

// Instance is a rented machine. It is billed while it exists, whatever its status.
type Instance struct {
	ID, Ask       int64   // Ask is the ID of the offer
	Label, Status string  // "" is null; CLI, vastai/SKILL.md lists the others
	Price, Bid    float64 // Bid is 0 if the instance is not interruptible
}

// Server is the API. Serve it with [httptest.NewServer].
type Server struct {
	mux http.ServeMux
	key string

	mu                   sync.Mutex
	offers               []Offer
	taken                map[int64]bool // the offers that others rent
	instances            map[int64]*instance
	lastID               int64
	faults               map[string][]http.HandlerFunc // by method
	host                 string
	port                 int
	bootAfter, listAfter int
	unlimited            bool
	full                 map[string]time.Time // when the rate limit of a method has recovered
}

// New returns a server with offers. Requests must have key as their bearer token.
func New(key string, offers ...Offer) *Server {
	s := &Server{key: key, offers: offers, lastID: 1000, host: "127.0.0.1", port: 22, full: map[string]time.Time{}}
	s.taken, s.instances, s.faults = map[int64]bool{}, map[int64]*instance{}, map[string][]http.HandlerFunc{}
	s.mux.HandleFunc("POST /api/v0/bundles/{$}", handler(s.search))
	s.mux.HandleFunc("PUT /api/v0/asks/{id}/{$}", handler(s.create))
	s.mux.HandleFunc("GET /api/v0/instances/{id}/{$}", handler(s.get))
	s.mux.HandleFunc("DELETE /api/v0/instances/{id}/{$}", handler(s.destroy))
	s.mux.HandleFunc("GET /api/v1/instances/{$}", handler(s.list))
	return s
}

// ServeHTTP answers one request at a time.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch faults := s.faults[r.Method]; {
	case r.Header.Get("Authorization") != "Bearer "+s.key && !destroysItself(r):
		respond(http.StatusUnauthorized, `{"success": false, "error": "auth_error"}`)(w, r) // docs, authentication
	case !s.unlimited && !s.spend(r.Method):
		respond(http.StatusTooManyRequests, TooFrequent)(w, r)
	case len(faults) > 0:
		s.faults[r.Method] = faults[1:]
		faults[0](w, r)
	default:
		s.mux.ServeHTTP(w, r)
	}
}

// containerKey, followed by the ID of an instance, is the key that its container gets.
const containerKey = "key-of-"

func destroysItself(r *http.Request) bool {
	id, isContainer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer "+containerKey)
	return isContainer && r.Method == http.MethodDelete && r.URL.Path == "/api/v0/instances/"+id+"/"
}

// Container returns the script that an instance runs when it starts, and its variables.
func (s *Server) Container(id int64) (script string, env []string) {
	s.do(func() { script = s.instances[id].onStart })
	return script, []string{fmt.Sprint("CONTAINER_ID=", id), fmt.Sprint("CONTAINER_API_KEY=", containerKey, id)}
}

// rates has the limit of each method (openapi, x-rate-limit). A threshold is the least time
// between two requests (docs, rate-limits-and-errors). The penalty of a create is left out.
var rates = map[string]struct {
	each  time.Duration
	burst int
}{"GET": {time.Second, 1}, "POST": {6 * time.Second, 10}, "PUT": {4500 * time.Millisecond, 1}, "DELETE": {3 * time.Second, 1}}

// spend takes a request from the rate limit and reports whether there was one.
func (s *Server) spend(method string) bool {
	rate := rates[method]
	used := max(0, time.Until(s.full[method])) + rate.each
	if used > time.Duration(rate.burst)*rate.each {
		return false
	}
	s.full[method] = time.Now().Add(used)
	return true
}

// SetLimited turns the rate limits on or off. They are on by default.
func (s *Server) SetLimited(limited bool) { s.do(func() { s.unlimited = !limited }) }

// SetField sets a field in the API's description of an instance, such as end_date or label.
func (s *Server) SetField(id int64, field string, value any) {
	s.do(func() {
		in := s.instances[id]
		in.row[field] = value
		in.Label, _ = in.row["label"].(string)
	})
}

// Fail answers the next request of method with status and body, and does not
// carry it out. POST is a search, PUT a create, GET a read and DELETE a destroy.
func (s *Server) Fail(method string, status int, body string) {
	s.do(func() { s.faults[method] = append(s.faults[method], respond(status, body)) })
}

// LoseAnswer carries out the next request of method and closes the connection
// without an answer. [http.Client] may then repeat a GET, but no other request.
func (s *Server) LoseAnswer(method string) {
	s.do(func() {
		s.faults[method] = append(s.faults[method], func(_ http.ResponseWriter, r *http.Request) {
			s.mux.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		})
	})
}

// Faults returns how many faults of method no request has met yet.
func (s *Server) Faults(method string) (n int) {
	s.do(func() { n = len(s.faults[method]) })
	return n
}

// SetSSH sets the address at which new instances answer.
func (s *Server) SetSSH(host string, port int) { s.do(func() { s.host, s.port = host, port }) }

// BootAfter makes new instances run after so many reads, by ID or in a list. The
// default is 0: they run at once.
func (s *Server) BootAfter(requests int) { s.do(func() { s.bootAfter = requests }) }

// ListAfter hides new instances from so many requests for a list. The default is
// 0. Reads by ID find them at once.
func (s *Server) ListAfter(requests int) { s.do(func() { s.listAfter = requests }) }

// Instances returns all instances that are billed, ordered by ID.
func (s *Server) Instances() (all []Instance) {
	s.do(func() {
		for _, id := range slices.Sorted(maps.Keys(s.instances)) {
			all = append(all, s.instances[id].Instance)
		}
	})
	return all
}

// SetStatus sets the status of an instance, which then no longer boots.
func (s *Server) SetStatus(id int64, status string) { s.do(func() { s.instances[id].set(status) }) }

// Remove makes an instance vanish.
func (s *Server) Remove(id int64) { s.do(func() { delete(s.instances, id) }) }

// Take rents an offer to somebody else. It is then sold out, and searches no
// longer return it.
func (s *Server) Take(offer int64) { s.do(func() { s.taken[offer] = true }) }

// Outbid rents the machine of an interruptible instance to somebody else. The
// instance is stopped and still billed.
func (s *Server) Outbid(id int64) {
	s.SetStatus(id, stopped)
	s.do(func() { s.taken[s.instances[id].Ask] = true })
}

func (s *Server) do(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

const stopped = "stopped" // only the disk is billed; assumed for instances that are sold out, or outbid before their start

type object = map[string]any

type instance struct {
	Instance
	row      object // as the API has it when it runs
	bootIn   int    // reads
	hideFrom int    // lists
	onStart  string
}

func (in *instance) set(status string) { in.Status, in.bootIn = status, 0 }

// boot sets the status of an instance that runs after so many reads.
func (in *instance) boot(reads int) {
	in.Status, in.bootIn = [...]string{"running", "loading", "created", ""}[min(reads, 3)], reads
}

// read returns the instance as the API has it, and lets it boot on.
func (in *instance) read() object {
	row := maps.Clone(in.row)
	if in.Status != "running" {
		row["actual_status"], row["ports"] = in.Status, nil // assumed: no ports
	}
	switch in.Status {
	case "":
		row["actual_status"] = nil
	case stopped:
		row["cur_state"] = stopped
	}
	if in.bootIn > 0 {
		in.boot(in.bootIn - 1)
	}
	return row
}

// rented reports whether an instance of this account has the machine.
func (s *Server) rented(offer int64) (yes bool) {
	for _, in := range s.instances {
		yes = yes || in.Ask == offer && in.Status != stopped
	}
	return yes
}

// search ignores order: it returns the matches in the order of New.
func (s *Server) search(r *http.Request, _ int64) (int, object) { // openapi search_offers
	filters, offers := object{"verified": object{"eq": true}, "rentable": object{"eq": true}}, []object{}
	if err := json.NewDecoder(r.Body).Decode(&filters); err != nil {
		return refuse(http.StatusBadRequest, "bad_request", err.Error())
	}
	limit, limited := filters["limit"].(float64)
	bid := filters["type"] == "bid"
	for _, key := range []string{"limit", "type", "order", "allocated_storage", "rented"} {
		delete(filters, key) // the API, too, ignores the filter rented
	}
	for _, o := range s.offers {
		row := object{
			"id": float64(o.ID), "machine_id": float64(o.ID), "gpu_name": o.GPUName, "num_gpus": 1.0, "gpu_ram": o.GPURAM, "disk_space": o.DiskSpace,
			"inet_down": o.InetDown, "inet_up": o.InetUp, "reliability": o.Reliability, "reliability2": o.Reliability,
			"direct_port_count": 100.0, "external": false, "min_bid": o.MinBid, "dph_total": map[bool]float64{false: o.Price, true: o.MinBid}[bid],
			"end_date": o.EndDate, "verified": o.Verified, "rentable": !s.taken[o.ID] && !s.rented(o.ID), "rented": s.rented(o.ID),
		}
		if match(row, filters) && (!limited || len(offers) < int(limit)) {
			delete(row, "verified") // only a filter
			row["verification"] = map[bool]string{true: "verified", false: "unverified"}[o.Verified]
			offers = append(offers, row)
		}
	}
	return http.StatusOK, object{"offers": offers}
}

// portFlag finds the port of the container. The host's port is random.
var portFlag = regexp.MustCompile(`-p \d+:(\d+)`)

func (s *Server) create(r *http.Request, ask int64) (int, object) { // openapi create_instance
	var c struct {
		Image, Label, Onstart, Runtype string
		Disk, Price                    *float64
		Env                            json.RawMessage // an object or a string
		CancelUnavail                  bool            `json:"cancel_unavail"` // openapi: true by default on demand; false here, which costs more
	}
	err := json.NewDecoder(r.Body).Decode(&c)
	i := slices.IndexFunc(s.offers, func(o Offer) bool { return o.ID == ask })
	switch {
	case err != nil:
		return refuse(http.StatusBadRequest, "invalid_args", err.Error())
	case i < 0:
		return refuse(http.StatusNotFound, "invalid_args", fmt.Sprintf("no_such_ask Instance type by id %d is not available.", ask))
	case c.Image == "", len(c.Label) > 256, c.Disk != nil && *c.Disk < 8, c.Price != nil && (*c.Price < 0.001 || *c.Price > 128):
		return refuse(http.StatusBadRequest, "invalid_args", "Invalid image, label, disk or price")
	case len([]rune(c.Onstart)) > 4048: // openapi.yaml has the limit; the answer is assumed
		return refuse(http.StatusBadRequest, "invalid_args", "Invalid onstart: longer than 4048 characters")
	}
	o := s.offers[i]
	in := &instance{Instance: Instance{ID: s.lastID + 1, Ask: ask, Label: c.Label, Price: o.Price}, onStart: c.Onstart, hideFrom: s.listAfter}
	if c.Price != nil {
		in.Price, in.Bid = *c.Price, *c.Price
	}
	switch soldOut := s.taken[ask] || c.Price != nil && in.Bid < o.MinBid; {
	case soldOut && c.CancelUnavail:
		return refuse(http.StatusGone, "no_such_ask", fmt.Sprintf("no_such_ask Instance type %d is no longer available.", ask))
	case soldOut:
		in.set(stopped)
	case s.rented(ask):
		in.set("created") // for good; the status is assumed
	default:
		in.boot(s.bootAfter)
	}
	flags, ports := string(c.Env), object{}
	if strings.Contains(c.Runtype, "_direc") { // docs, creating-instances-with-api; show-instances-v1 omits the t
		flags += " -p 22:22"
	}
	for _, port := range portFlag.FindAllStringSubmatch(flags, -1) {
		ports[port[1]+"/tcp"] = []object{{"HostIp": "0.0.0.0", "HostPort": strconv.Itoa(s.port)}}
	}
	in.row = object{ // docs, show-instances-v1
		"id": in.ID, "label": in.Label, "actual_status": "running", "cur_state": "running", "intended_status": "running",
		"machine_id": o.ID, "image_uuid": c.Image, // each offer has a host of its own
		"gpu_name": o.GPUName, "num_gpus": 1, "dph_total": in.Price, "is_bid": in.Bid > 0, "end_date": o.EndDate,
		"start_date": float64(time.Now().UnixMilli()) / 1000, "ssh_host": s.host, "ssh_port": s.port, "ports": ports,
		"public_ipaddr": s.host + " ", // CLI, vastai/api/instances.py trims all strings
	}
	s.lastID++
	s.instances[in.ID] = in
	return http.StatusOK, object{"success": true, "new_contract": in.ID}
}

func (s *Server) get(_ *http.Request, id int64) (int, object) { // openapi auto_get_api_v0_instances_id
	if in := s.instances[id]; in != nil {
		return http.StatusOK, object{"instances": in.read()}
	}
	return http.StatusOK, object{"instances": nil}
}

func (s *Server) destroy(_ *http.Request, id int64) (int, object) { // openapi auto_delete_api_v0_instances_id
	if s.instances[id] == nil {
		return refuse(http.StatusNotFound, "no_such_instance", fmt.Sprintf("Instance %d not found.", id))
	}
	delete(s.instances, id)
	return http.StatusOK, object{"success": true}
}

// list ignores limit, order_by and select_cols (docs, show-instances-v1).
func (s *Server) list(r *http.Request, _ int64) (int, object) {
	filters, page, next := object{}, []object{}, any(nil)
	last, err := strconv.ParseInt(cmp.Or(r.FormValue("after_token"), "0"), 10, 64)
	if err = cmp.Or(err, json.Unmarshal([]byte(cmp.Or(r.FormValue("select_filters"), "{}")), &filters)); err != nil {
		return refuse(http.StatusBadRequest, "invalid_args", err.Error())
	}
	for _, id := range slices.Sorted(maps.Keys(s.instances)) {
		switch in := s.instances[id]; {
		case in.hideFrom > 0:
			in.hideFrom--
		case id <= last || !match(object{"id": float64(id), "label": in.Label, "actual_status": in.Status}, filters):
		case len(page) == 25:
			next = strconv.FormatInt(last, 10)
		default:
			page, last = append(page, in.read()), id
		}
	}
	return http.StatusOK, object{"success": true, "instances_found": len(page), "next_token": next, "instances": page}
}

// match applies filters such as {"gpu_ram": {"gte": 24000}}. A condition on an
// unknown field is never met.
func match(row, filters object) bool {
	all := true
	for field, filter := range filters {
		conditions, ok := filter.(object)
		for op, want := range conditions {
			got := row[field]
			list, _ := want.([]any)
			x, _ := got.(float64)
			y, _ := want.(float64)
			ok = ok && got != nil && map[string]bool{
				"eq": got == want, "neq": got != want, "in": slices.Contains(list, got), "notin": !slices.Contains(list, got),
				"gt": x > y, "gte": x >= y, "lt": x < y, "lte": x <= y,
			}[op]
		}
		all = all && ok
	}
	return all
}

// refuse returns an error (docs, rate-limits-and-errors).
func refuse(status int, code, msg string) (int, object) {
	return status, object{"success": false, "error": code, "msg": msg}
}

func handler(f func(r *http.Request, id int64) (int, object)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		id, _ := strconv.ParseInt(r.PathValue("id"), 10, 64) // 0 is unknown
		status, answer := f(r, id)
		body, _ := json.Marshal(answer)
		respond(status, string(body))(w, r)
	}
}

func respond(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	}
}
