// This file stops and starts instances.

package ec2test

import (
	"encoding/xml"
	"net/url"
	"time"
)

// transition is a state that an instance will reach by itself.
type transition struct {
	at            time.Time
	state, reason string
}

// FailStart makes the next start fall back to the state stopped, with a reason such as
// Server.InsufficientInstanceCapacity.
func (s *Server) FailStart(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.startFailures = append(s.startFailures, reason)
}

// StartFailuresLeft returns how many failures of FailStart no start has met yet.
func (s *Server) StartFailuresLeft() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.startFailures)
}

// Calls returns how often an action was called.
func (s *Server) Calls(action string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.calls[action]
}

// Rewind makes reads show an instance as it was before its last start, for some time.
func (s *Server) Rewind(id string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.instances {
		if i.ID == id {
			i.staleUntil = time.Now().Add(d)
		}
	}
}

// shown returns the instance as a read shows it.
func (i *Instance) shown() *Instance {
	if i.beforeStart != nil && time.Now().Before(i.staleUntil) {
		return i.beforeStart
	}
	return i
}

// finishTransitions ends the stops and starts whose time is over.
func (s *Server) finishTransitions() {
	for _, i := range s.instances {
		if next := i.next; next != nil && !time.Now().Before(next.at) {
			if i.set(next.state, next.reason); next.state == "running" {
				i.boot()
			}
		}
	}
}

// stop begins to stop instances. The error for a spot instance is as users have reported it.
func (s *Server) stop(form url.Values) (any, *fault) {
	return s.change(form, "StopInstancesResponse", func(i *Instance) *fault {
		switch {
		case i.Form.Get("InstanceMarketOptions.MarketType") == "spot":
			return &fault{"UnsupportedOperation", "You can't stop the Spot Instance '" + i.ID + "' because it is associated with a one-time Spot Instance request."}
		case i.State == "running":
			i.set("stopping", "Client.UserInitiatedShutdown")
			i.Public, i.DNS = "", ""
			i.next = &transition{time.Now().Add(s.StopTime), "stopped", i.Reason}
		case i.State != "stopping" && i.State != "stopped":
			return &fault{"IncorrectInstanceState", "The instance '" + i.ID + "' is not in a state from which it can be stopped."}
		}
		return nil
	})
}

// start begins to start instances. The launch time is that of the last start.
func (s *Server) start(form url.Values) (any, *fault) {
	return s.change(form, "StartInstancesResponse", func(i *Instance) *fault {
		switch i.State {
		case "stopped":
			i.beforeStart = new(*i)
			i.set("pending", "")
			i.Launched, i.starts = time.Now().UTC(), i.starts+1
			i.next = &transition{time.Now().Add(s.StartTime), "running", ""}
			if len(s.startFailures) > 0 {
				i.next.state, i.next.reason, s.startFailures = "stopped", s.startFailures[0], s.startFailures[1:]
			}
		case "pending", "running":
		default:
			return &fault{"IncorrectInstanceState", "The instance '" + i.ID + "' is not in a state from which it can be started."}
		}
		return nil
	})
}

// change applies a stop or a start to the instances of a call, and returns its answer.
func (s *Server) change(form url.Values, name string, apply func(*Instance) *fault) (any, *fault) {
	type item struct {
		ID       string `xml:"instanceId"`
		Current  string `xml:"currentState>name"`
		Previous string `xml:"previousState>name"`
	}
	answer := struct {
		XMLName xml.Name
		Items   []item `xml:"instancesSet>item"`
	}{XMLName: xml.Name{Local: name}}
	found, f := s.known(form)
	if f != nil {
		return nil, f
	}
	for _, i := range found {
		previous := i.State
		if f := apply(i); f != nil {
			return nil, f
		}
		answer.Items = append(answer.Items, item{i.ID, i.State, previous})
	}
	return answer, nil
}
