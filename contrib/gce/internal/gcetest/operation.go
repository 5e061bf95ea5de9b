// This file has the operations, which carry out inserts, deletes, stops and starts.

package gcetest

import (
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/api/compute/v1"
)

// maxWait is the longest time that Google holds a wait.
const maxWait = 2 * time.Minute

type operation struct {
	compute.Operation
	doneAt time.Time
	finish func() *Failure
}

type opFault struct {
	failure *Failure
	stays   string
}

// FailOperation makes the operation of the next call of a method fail. stays is the status of
// the instance afterwards. After an Insert or a Delete it may be "", if the instance is gone.
func (s *Server) FailOperation(name Method, failure Failure, stays string) {
	defer s.enter()()
	s.opFaults[name] = append(s.opFaults[name], opFault{&failure, stays})
}

// nextFault returns the fault of an operation that begins, or a zero one.
func (s *Server) nextFault(name Method) (fault opFault) {
	if next := s.opFaults[name]; len(next) > 0 {
		fault, s.opFaults[name] = next[0], next[1:]
	}
	return fault
}

// start begins an operation on an instance. finish is called when its time is over.
func (s *Server) start(kind string, target *compute.Instance, takes time.Duration, finish func() *Failure) *compute.Operation {
	s.lastID++
	name := fmt.Sprintf("operation-%d", s.lastID)
	o := &operation{doneAt: time.Now().Add(takes), finish: finish, Operation: compute.Operation{
		Kind: "compute#operation", Id: s.lastID, Name: name, SelfLink: target.Zone + "/operations/" + name, Zone: target.Zone,
		OperationType: kind, TargetId: target.Id, TargetLink: target.SelfLink,
		Status: "RUNNING", InsertTime: timestamp(time.Now()), StartTime: timestamp(time.Now()),
	}}
	s.operations, s.running = append(s.operations, o), append(s.running, o)
	return &o.Operation
}

func (o *operation) finishIfDue() bool {
	if time.Now().Before(o.doneAt) {
		return false
	}
	o.Status, o.Progress, o.EndTime = "DONE", 100, timestamp(o.doneAt)
	if f := o.finish(); f != nil {
		o.HttpErrorStatusCode, o.HttpErrorMessage = int64(f.Status), strings.ToUpper(http.StatusText(f.Status))
		o.Error = &compute.OperationError{Errors: []*compute.OperationErrorErrors{{Code: f.Code, Message: f.Message}}}
	}
	return true
}

// timestamp returns a time as Google writes it, in the time of California.
func timestamp(t time.Time) string {
	return t.In(time.FixedZone("", -8*60*60)).Format("2006-01-02T15:04:05.000-07:00")
}

// Hold delays a wait as Google does, until its operation is due or two minutes have passed. It
// is not a part of ServeHTTP, because a providertest.Wire serves one request at a time.
func (s *Server) Hold(r *http.Request) {
	dir, verb := path.Split(r.URL.Path)
	leave := s.enter()
	i := slices.IndexFunc(s.running, func(o *operation) bool { return o.Name == path.Base(dir) })
	var delay time.Duration
	if verb == "wait" && i >= 0 && s.used[heavy] < heavy.perMinute {
		delay = min(maxWait, time.Until(s.running[i].doneAt))
	}
	leave()
	select {
	case <-time.After(delay):
	case <-r.Context().Done():
	}
}

func (s *Server) wait(r *http.Request, _ []byte) (any, *Failure) {
	name := resourcePath(r.PathValue("zone"), "operations", r.PathValue("operation"))
	for _, o := range s.operations {
		if o.SelfLink == linkPrefix+name {
			return &o.Operation, nil
		}
	}
	return nil, notFound(name)
}

var targetFilter = regexp.MustCompile(`^targetLink eq "(.*)"$`)

func (s *Server) listOperations(r *http.Request, _ []byte) (any, *Failure) {
	filter := targetFilter.FindStringSubmatch(r.FormValue("filter"))
	if filter == nil {
		return nil, badFilter(r)
	}
	list := &compute.OperationList{Kind: "compute#operationList"}
	for _, o := range s.operations {
		if path.Base(o.Zone) == r.PathValue("zone") && matches(filter[1], o.TargetLink) {
			list.Items = append(list.Items, &o.Operation)
		}
	}
	return list, nil
}

func badFilter(r *http.Request) *Failure {
	return invalid("Invalid value for field 'filter': '%s'. Invalid list filter expression.", r.FormValue("filter"))
}
