// This file plays a job system, and machines that speak the protocols of phonehome's script and of the shim.

package stores

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

var home = phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}

// A jobSystem is an agents.System on the job board of a world.
type jobSystem struct{ *world }

func (s jobSystem) Survey(context.Context) (agents.Survey, error) {
	defer s.lock()()
	survey := agents.Survey{Waiting: len(s.jobs.Queue), Agents: map[string]agents.State{}}
	for name, agent := range s.jobs.Agents {
		switch {
		case agent.Job != "":
			survey.Agents[name] = agents.Busy
		case agent.Online && !agent.Closed:
			survey.Agents[name] = agents.Idle
		default:
			survey.Agents[name] = agents.Offline
		}
	}
	return survey, nil
}

// noteAgent counts a call for an agent among the changes of the cloud.
func (s jobSystem) noteAgent(verb, name string) {
	s.cloud.note(verb, machine{Key: p.ExternalKey{Node: p.LogicalNodeID(name)}})
}

func (s jobSystem) Enroll(_ context.Context, name string) (map[string]string, error) {
	s.noteAgent("enroll", name)
	defer s.lock()()
	s.jobs.Agents[name] = new(registration)
	return map[string]string{"TOKEN": "secret"}, nil
}

func (s jobSystem) Drain(_ context.Context, name string) error {
	s.noteAgent("close", name)
	defer s.lock()()
	agent := s.jobs.Agents[name]
	if agent == nil {
		return nil
	}
	agent.Closed = true
	if agent.Job != "" {
		return p.ErrStillWorking
	}
	return nil
}

func (s jobSystem) Remove(_ context.Context, name string) error {
	s.noteAgent("remove", name)
	defer s.lock()()
	if agent := s.jobs.Agents[name]; agent != nil && agent.Job != "" {
		return p.ErrStillWorking
	}
	delete(s.jobs.Agents, name)
	return nil
}

// takeJob lets an agent connect and take a job. It reports whether the agent has one.
func (s jobSystem) takeJob(name string) bool {
	isSilent := s.cloud.suffers(agentsAreSilent)
	defer s.lock()()
	agent := s.jobs.Agents[name]
	if agent == nil {
		return false
	}
	agent.Online = agent.Online || !isSilent
	if agent.Online && !agent.Closed && agent.Job == "" && len(s.jobs.Queue) > 0 {
		agent.Job, s.jobs.Queue = s.jobs.Queue[0], s.jobs.Queue[1:]
	}
	return agent.Job != ""
}

func installAgents(w *world) {
	w.cloud.boot = func(req p.CreateLeaseRequest, m *machine) {
		ctx, halt := context.WithCancel(w.t.Context())
		m.halt = halt
		m.Authorization = "Bearer " + home.Credential(req.Key)
		host := &agentHost{world: w, key: req.Key, authorization: m.Authorization, script: "starting"}
		go func() {
			time.Sleep(time.Duration(req.Key.Attempt%1000) * time.Millisecond) // or the scheduler would choose who gets a job
			for {
				select {
				case <-time.After(2 * reportInterval):
					host.reportScript(ctx)
					host.reportShim(ctx)
				case <-ctx.Done():
					return
				}
			}
		}()
	}
}

// An agentHost is a machine of a scaler.
type agentHost struct {
	world         *world
	key           p.ExternalKey
	authorization string
	script        string // the state in its reports to phonehome
	agent         string // its name, once the shim has started it
	exits         int    // of that agent
	isResting     bool   // the agent has exited, and the shim asks whether to start it again
}

// post returns the first word and the whole text of the answer, or nothing if the service has not taken the report.
func (h *agentHost) post(ctx context.Context, path, form string) (order, text string) {
	answer := h.world.network.post(ctx, h.authorization, path, form)
	words := strings.Fields(answer.Body.String())
	if answer.Code != http.StatusOK || len(words) == 0 {
		return "", ""
	}
	return words[0], answer.Body.String()
}

func (h *agentHost) reportScript(ctx context.Context) {
	form := "agent=a" + h.key.Token() + "&state=" + h.script + "&status="
	if h.script == "ended" {
		form += "0"
	}
	switch order, _ := h.post(ctx, "/home", form); {
	case order == "run" && h.script == "starting":
		h.script = "ready"
	case order == "drain", order == "stop":
		h.script = "ended"
	}
}

func (h *agentHost) reportShim(ctx context.Context) {
	switch {
	case h.script != "ready":
	case h.agent == "":
		if order, text := h.post(ctx, "/home/agents", "state=waiting"); order == "run" {
			_, name, _ := strings.Cut(text, "export AGENT_NAME='")
			h.agent, _, _ = strings.Cut(name, "'")
		}
	case h.isResting, h.world.cloud.lacksDatabase():
		h.reportExit(ctx)
	case h.world.cloud.suffers(jobsAreStuck):
		h.post(ctx, "/home/agents", "state=running")
	case jobSystem{h.world}.takeJob(h.agent):
		h.post(ctx, "/home/agents", "state=running&probe=0")
	default:
		h.post(ctx, "/home/agents", "state=running&probe=1")
	}
}

// reportExit plays the part of the shim that starts an agent again.
func (h *agentHost) reportExit(ctx context.Context) {
	if !h.isResting {
		h.exits++
	}
	order, _ := h.post(ctx, "/home/agents", fmt.Sprintf("state=running&start=%d&exits=%[1]d&status=1", h.exits))
	h.isResting = order != "run"
	if order == "exit" {
		h.script = "ended"
	}
}
