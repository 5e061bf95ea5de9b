// Package gcetest is a server for the part of the Compute Engine API that the provider uses.
//
// Its routes come from Google's discovery document, and it checks each request and each answer
// against that document. The document does not describe the bodies of HTTP errors. Their
// texts follow public reports of users.
package gcetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/api/compute/v1"
)

// What the server knows.
const (
	Project     = "fleet-project"
	Token       = "the-access-token"
	Image       = "projects/ubuntu-os-cloud/global/images/family/ubuntu-2404-lts-amd64"
	MachineType = "e2-small"
	Zone        = "us-central1-a"
	OtherZone   = "europe-west4-b"
)

var zones = []string{OtherZone, Zone}

// Method is the name of a method of the API.
type Method string

// The methods of the server.
const (
	Insert         Method = "instances.insert"
	Get            Method = "instances.get"
	Delete         Method = "instances.delete"
	Stop           Method = "instances.stop"
	Start          Method = "instances.start"
	List           Method = "instances.aggregatedList"
	Wait           Method = "zoneOperations.wait"
	ListOperations Method = "zoneOperations.list"
	ListDisks      Method = "disks.list"
)

// rateGroup is a group of methods that share a rate quota. It refills at each full minute.
type rateGroup struct {
	name      string
	perMinute int
}

// The groups are from https://cloud.google.com/compute/api-quota. That page has given 1,500 as
// the default for ordinary groups. Half of that for the heavy ones is an assumption.
var (
	writes = rateGroup{"Queries", 1500}
	reads  = rateGroup{"Read requests", 1500}
	lists  = rateGroup{"List requests", 1500}
	heavy  = rateGroup{"Heavy weight read requests", 750}
)

// Failure is an error of an answer or an operation.
type Failure struct {
	Status        int
	Code, Message string
}

// Server is one project. It uses the clock only when it is called, so it works in virtual time.
// Set its fields while no request runs.
type Server struct {
	CreateTime, DeleteTime time.Duration // of an operation
	StopTime, StartTime    time.Duration // likewise
	Quota                  int           // of instances; 0 means no limit
	SoldOut                string        // a zone
	PageSize               int

	discovery *Discovery
	mux       *http.ServeMux

	mu         sync.Mutex
	instances  map[string]*compute.Instance // by zone/name
	disks      map[string]*compute.Disk     // by zone/name
	operations []*operation
	running    []*operation
	lastID     uint64
	minute     time.Time // that used counts for
	used       map[rateGroup]int
	calls      map[Method]int
	throttled  int
	faults     map[Method][]func(http.ResponseWriter)
	opFaults   map[Method][]opFault
	violations []error
}

// handler returns the answer to a request that fits the discovery document, or a failure.
type handler func(r *http.Request, body []byte) (any, *Failure)

// New returns an empty project.
func New(d *Discovery) *Server {
	s := &Server{
		PageSize: 500, discovery: d, mux: http.NewServeMux(),
		instances: make(map[string]*compute.Instance), disks: make(map[string]*compute.Disk),
		used: make(map[rateGroup]int), calls: make(map[Method]int),
		faults: make(map[Method][]func(http.ResponseWriter)), opFaults: make(map[Method][]opFault),
	}
	s.route(Insert, writes, s.insert)
	s.route(Get, reads, s.get)
	s.route(Delete, writes, s.delete)
	s.route(Stop, writes, s.stopInstance)
	s.route(Start, writes, s.startInstance)
	s.route(List, heavy, s.list)
	s.route(Wait, heavy, s.wait)
	s.route(ListOperations, lists, s.listOperations)
	s.route(ListDisks, lists, s.listDisks)
	s.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		s.violations = append(s.violations, fmt.Errorf("%s %s: unknown method", r.Method, r.URL.Path))
		http.NotFound(w, r)
	})
	return s
}

// ServeHTTP answers at once, also a wait. Call [Server.Hold] first.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer s.enter()()
	s.mux.ServeHTTP(w, r)
}

// enter locks the server and finishes the operations that are due. It returns the unlock.
func (s *Server) enter() (leave func()) {
	s.mu.Lock()
	s.running = slices.DeleteFunc(s.running, (*operation).finishIfDue)
	if minute := time.Now().Truncate(time.Minute); !minute.Equal(s.minute) {
		s.minute = minute
		clear(s.used)
	}
	return s.mu.Unlock
}

func (s *Server) route(name Method, group rateGroup, handle handler) {
	resource, verb, _ := strings.Cut(string(name), ".")
	m := s.discovery.Resources[resource].Methods[verb]
	s.calls[name] = 0 // Err goes through the keys
	s.mux.HandleFunc(m.HTTPMethod+" "+s.discovery.BasePath+m.Path, func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil { // the client has gone
			return
		}
		s.calls[name]++
		if err := s.discovery.checkRequest(m, r, body); err != nil {
			s.violations = append(s.violations, fmt.Errorf("request of %s: %w", name, err))
			invalid("%v", err).write(w)
			return
		}
		if next := s.faults[name]; len(next) > 0 {
			s.faults[name] = next[1:]
			next[0](w)
			return
		}
		var answer any
		failure := s.admit(r, group)
		if failure == nil {
			answer, failure = handle(r, body)
		}
		if failure != nil {
			failure.write(w)
			return
		}
		text := encode(answer)
		if err := s.discovery.checkBody(m.Response, "", text); err != nil {
			s.violations = append(s.violations, fmt.Errorf("answer of %s: %w", name, err))
		}
		w.Write(text) // an error means that the client has gone
	})
}

// admit checks the token, the rate quota, the project and the zone.
func (s *Server) admit(r *http.Request, group rateGroup) *Failure {
	zone := r.PathValue("zone")
	switch s.used[group]++; {
	case r.Header.Get("Authorization") != "Bearer "+Token:
		return &Failure{http.StatusUnauthorized, "authError", "Request had invalid authentication credentials."}
	case s.used[group] > group.perMinute:
		s.throttled++
		return &Failure{http.StatusForbidden, "rateLimitExceeded", fmt.Sprintf("Quota exceeded for quota metric '%s' of service 'compute.googleapis.com'.", group.name)}
	case r.PathValue("project") != Project:
		return notFound("projects/" + r.PathValue("project"))
	case zone != "" && !slices.Contains(zones, zone):
		return invalid("Invalid value for field 'zone': '%s'. Unknown zone.", zone)
	}
	return nil
}

func invalid(format string, args ...any) *Failure {
	return &Failure{http.StatusBadRequest, "invalid", fmt.Sprintf(format, args...)}
}

func notFound(path string) *Failure {
	return &Failure{http.StatusNotFound, "notFound", fmt.Sprintf("The resource '%s' was not found", path)}
}

func (f Failure) write(w http.ResponseWriter) {
	item := map[string]string{"domain": "global", "reason": f.Code, "message": f.Message}
	w.WriteHeader(f.Status)
	w.Write(encode(map[string]any{"error": map[string]any{"code": f.Status, "message": f.Message, "errors": []any{item}}}))
}

func encode(value any) []byte {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err) // the server passes only plain data
	}
	return text
}

// Fail makes the next call of a method fail without an effect.
func (s *Server) Fail(name Method, failure Failure) {
	defer s.enter()()
	s.faults[name] = append(s.faults[name], failure.write)
}

// Answer answers the next call of a method with any text, as a proxy might. The call has no effect.
func (s *Server) Answer(name Method, status int, body string) {
	defer s.enter()()
	s.faults[name] = append(s.faults[name], func(w http.ResponseWriter) {
		w.WriteHeader(status)
		io.WriteString(w, body)
	})
}

// Spend uses up all rate quotas of this minute.
func (s *Server) Spend() {
	defer s.enter()()
	for _, group := range []rateGroup{writes, reads, lists, heavy} {
		s.used[group] = group.perMinute
	}
}

// Calls returns how often a method was called.
func (s *Server) Calls(name Method) int {
	defer s.enter()()
	return s.calls[name]
}

// Throttled returns how many calls have met a rate quota.
func (s *Server) Throttled() int {
	defer s.enter()()
	return s.throttled
}

// Err reports the requests and answers that did not fit the discovery document, and the
// faults that no call has met.
func (s *Server) Err() error {
	defer s.enter()()
	errs := slices.Clone(s.violations)
	for name := range s.calls {
		if left := len(s.faults[name]) + len(s.opFaults[name]); left > 0 {
			errs = append(errs, fmt.Errorf("%d faults of %s did not happen", left, name))
		}
	}
	return errors.Join(errs...)
}
