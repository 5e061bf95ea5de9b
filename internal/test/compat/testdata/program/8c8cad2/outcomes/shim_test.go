// This file plays the shim, which starts and stops the agent on a scaler's machine.

package outcomes

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
)

// shimRetryDelay is the pause after a report that got no answer.
const shimRetryDelay = 30 * second

type shim struct {
	system    *jobSystem
	machine   *machine
	agentName string // empty until the order to run
	hasExited bool
}

// senderKey is the context key under which a report carries the key of its machine.
type senderKey struct{}

func identifyShim(r *http.Request) (p.ExternalKey, bool) {
	key, ok := r.Context().Value(senderKey{}).(p.ExternalKey)
	return key, ok
}

// run reports the state of the agent and follows the orders in the answers, for as long as the machine exists.
func (s *shim) run(ctx context.Context) {
	w := s.machine.w
	ctx = context.WithValue(ctx, senderKey{}, s.machine.key)
	for pause := second; !s.hasExited && sleep(ctx, pause+w.stagger("shim", s.machine.number)); {
		var form url.Values
		var handler http.Handler
		w.locked(func() {
			form, s.hasExited = s.state(), s.machine.isGone()
			if !s.hasExited && w.outages[networkCut] == 0 {
				handler = s.system.handler
			}
		})
		pause = shimRetryDelay
		if handler == nil {
			continue
		}
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, (&http.Request{Method: http.MethodPost, PostForm: form, Form: form, Body: http.NoBody}).WithContext(ctx))
		if answer.Code == http.StatusOK {
			w.locked(func() { pause = s.obey(answer.Body.String()) })
		}
	}
}

func (s *shim) state() url.Values {
	switch {
	case s.machine.fate == finished || s.machine.fate == stopped:
		return url.Values{"state": {"exited"}, "status": {"0"}}
	case s.machine.fate == died:
		return url.Values{"state": {"exited"}, "status": {"1"}}
	case s.agentName == "":
		return url.Values{"state": {"waiting"}}
	}
	return url.Values{"state": {"running"}}
}

// obey follows an answer, and returns the pause before the next report. The first line of an answer has
// the order and the seconds of that pause. The variables of the agent follow.
func (s *shim) obey(answer string) (pause time.Duration) {
	m := s.machine
	line, variables, _ := strings.Cut(answer, "\n")
	order, number, _ := strings.Cut(line, " ")
	switch {
	case order == "run" && s.agentName == "":
		_, name, _ := strings.Cut(variables, "AGENT_NAME='")
		s.agentName, _, _ = strings.Cut(name, "'")
		s.system.agents[s.agentName] = m
		m.w.after(5*second, m.startAgent)
		return 0
	case order == "stop":
		m.endAgent(stopped)
	case order == "exit":
		s.hasExited = true
		m.sink.Exited(s.state().Get("status"))
		return 0
	}
	seconds, err := strconv.Atoi(number)
	if err != nil {
		panic("the shim cannot read the answer " + strconv.Quote(answer))
	}
	return time.Duration(seconds) * second
}
