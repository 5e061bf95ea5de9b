// This file plays what runs on a machine: the script of phonehome, the shim and the agent. Their
// requests go straight to the handlers of the latest process.

package jobworld

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/phonehome"
)

// Home is the config of phonehome in a world that has it.
var Home = phonehome.Config{URL: "https://service.invalid/home", Secret: []byte(strings.Repeat("s", 32))}

// ScriptState is what the script of phonehome reports.
type ScriptState string

const (
	Starting ScriptState = "starting"
	Ready    ScriptState = "ready"
	Draining ScriptState = "draining"
	Ended    ScriptState = "ended"
)

type hostKey struct{}

// keyOf authenticates a request in a world without phonehome.
func keyOf(r *http.Request) (provisioning.ExternalKey, bool) {
	key, ok := r.Context().Value(hostKey{}).(provisioning.ExternalKey)
	return key, ok
}

// Post sends a form in the name of a machine, to "/home" or "/home/agents". It returns the answer,
// or nothing if the process refuses the request or dies.
func (w *World) Post(h *Host, path, form string) string {
	return w.post(h, path, "application/x-www-form-urlencoded", form)
}

func (w *World) post(h *Host, path, contentType, body string) string {
	s, answer := w.Process(), httptest.NewRecorder()
	if s.Context.Err() != nil {
		return ""
	}
	r := &http.Request{Method: http.MethodPost, URL: &url.URL{Path: path}, Body: io.NopCloser(strings.NewReader(body)), Header: http.Header{"Content-Type": {contentType}}}
	if w.options.Phonehome {
		r.Header.Set("Authorization", "Bearer "+Home.Credential(h.Key))
	}
	Read(w, func() http.Handler { return s.Routes }).ServeHTTP(answer, r.WithContext(context.WithValue(s.Context, hostKey{}, h.Key)))
	if answer.Code != http.StatusOK || s.Context.Err() != nil {
		return ""
	}
	return answer.Body.String()
}

// player is a program on a machine. Its first two functions are called with the lock.
type player struct {
	runs   func() bool
	dueAt  func() (at time.Time, reports bool)
	report func()
}

// play lets a program report whenever it is due, while its machine is up and can reach the service.
func (w *World) play(h *Host, p player) {
	changed := make(chan struct{}, 1)
	if h.players = append(h.players, changed); len(h.players) == 1 {
		w.playing = append(w.playing, h)
	}
	// next returns how long to wait, and whether to report then unless something has changed.
	next := func() (wait time.Duration, reports, runs bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		if !p.runs() || w.T.Context().Err() != nil {
			if h.players = slices.DeleteFunc(h.players, func(c chan struct{}) bool { return c == changed }); len(h.players) == 0 {
				w.playing = slices.DeleteFunc(w.playing, func(other *Host) bool { return other == h })
			}
			return 0, false, false
		}
		at, reports := p.dueAt()
		return max(time.Until(at), time.Until(h.UpAt)), reports && !h.Cut && w.Exists(h), true
	}
	go func() {
		for wait, reports, runs := next(); runs; wait, reports, runs = next() {
			var due <-chan time.Time
			if reports && wait <= 0 {
				p.report()
				continue
			} else if reports {
				due = time.After(wait)
			}
			select {
			case <-due:
			case <-changed:
			case <-w.T.Context().Done():
			}
		}
	}()
}

// wake lets the programs of a machine look at its fields again.
func (h *Host) wake() {
	for _, changed := range h.players {
		signal(changed)
	}
}

// runScript plays the script of phonehome, which reports each change, and otherwise every ten seconds.
// It outlasts a destroy, because a test may bring the machine back as an orphan.
func (w *World) runScript(h *Host) {
	h.Script = Starting
	told, reportAt := h.Script, time.Time{} // told is the state that reportAt was set for
	w.play(h, player{
		runs: func() bool { return true },
		dueAt: func() (time.Time, bool) {
			if h.Script != told {
				return time.Time{}, true
			}
			return reportAt, true
		},
		report: func() {
			reportAt = time.Now().Add(10 * time.Second)
			w.locked(func() { told = h.Script })
			order := w.reportState(h)
			w.locked(func() {
				if before := h.Script; w.obeyHome(h, order) != before {
					told, reportAt = h.Script, time.Now().Add(w.Lag)
					h.ReportAt = reportAt
					h.wake()
				}
			})
		},
	})
}

// reportState makes a report of the script, sends the log of the agent if asked to, and returns the order.
func (w *World) reportState(h *Host) (order string) {
	var form, log string
	w.locked(func() {
		form, log = fmt.Sprint("agent=", w.JoinsAs, "&state=", h.Script), "cannot use "+Secret+h.Name
		if h.Script == Ended {
			form += "&status=" + h.Status
		}
		if h.Started {
			form += fmt.Sprint("&log=", len(log))
		}
	})
	if order = strings.TrimSpace(w.Post(h, "/home", form)); order == "log" {
		w.post(h, "/home", "application/x-phonehome-log", log)
		order = strings.TrimSpace(w.Post(h, "/home", form))
	}
	return order
}

// obeyHome returns the state of the script after an order. Like GitHub's runner, an agent cancels its job at SIGTERM,
// unless it works for a plain queue. The signal ends its shim in any case. sshboot kills every agent.
func (w *World) obeyHome(h *Host, order string) ScriptState {
	switch {
	case h.Script == Ended:
	case order == "run" && h.Script == Starting && time.Since(h.RentedAt) >= h.Slow:
		h.Script = Ready
	case order == "drain" && h.Hung:
		h.Script = Draining
	case order == "drain" && w.System.isPlainQueue() && h.Started && !strings.HasPrefix(w.JoinsAs, "shim-"):
		h.Script = Draining
		w.System.signal(h)
	case order == "drain", order == "stop":
		w.killJobs(h, "its agent got SIGTERM")
		h.Script, h.Status = Ended, "143"
	}
	return h.Script
}

// runShim plays the shim for one boot of a machine.
func (w *World) runShim(h *Host) {
	boot := h.Boots
	h.ReportAt = time.Time{}
	if !w.options.Phonehome {
		h.Script = Ready
	}
	w.play(h, player{
		runs:   func() bool { return h.Boots == boot && h.StoppedAt.IsZero() && h.GoneAt.IsZero() },
		dueAt:  func() (time.Time, bool) { return h.ReportAt, h.Script == Ready },
		report: func() { w.reportAgent(h) },
	})
}

var namePattern = regexp.MustCompile(`AGENT_NAME='(.*)'`)

// reportAgent makes a report of the shim, and obeys the answer.
func (w *World) reportAgent(h *Host) {
	form, status := "state=waiting", ""
	w.updateCloud()
	w.locked(func() {
		if status = h.Status; status != "" {
			form = "state=exited&status=" + status
		} else if h.Started {
			form = "state=running"
		}
		if h.Started && h.Spec.Boot.Env[agents.ProbeVariable] != "" {
			form += fmt.Sprint("&probe=", 1-min(1, len(h.Jobs)))
		}
	})
	answer := w.Post(h, "/home/agents", form)
	order, seconds := "", 1.0 // without an answer, the shim tries again after a second
	fmt.Sscan(answer, &order, &seconds)
	w.locked(func() {
		if h.Status == status { // or the agent has exited meanwhile, which is reported at once
			h.ReportAt = time.Now().Add(time.Duration(seconds*float64(time.Second)) + w.ProbeTime)
		}
		switch order {
		case "run":
			if h.Secrets++; w.LoseSecrets > 0 {
				w.LoseSecrets--
			} else {
				w.startAgent(h, namePattern.FindStringSubmatch(answer)[1])
			}
		case "stop":
			if w.System.isPlainQueue() && !h.Signaled {
				w.System.signal(h)
			}
		case "exit":
			h.Script = Ended
			h.wake()
		}
	})
	if order == "exit" && !w.options.Phonehome {
		provisioning.BootstrapSink{Node: h.Key.Node, Attempt: h.Key.Attempt, Deliver: w.Controller().Deliver}.Exited(status)
	}
}

// startAgent starts the agent of a machine. That of the image "mute" never connects, and that of
// "exits N" exits at once with the status N. For agents that fail later, see World.OnUp.
func (w *World) startAgent(h *Host, name string) {
	h.Name, h.Started, h.StartedAt, h.ReportAt = name, true, time.Now(), time.Now().Add(w.Lag)
	if status, exits := strings.CutPrefix(h.Image, "exits "); exits {
		h.Status = status
	} else if h.Image != "mute" {
		w.later(w.ConnectTime, func() {
			w.updateCloud()
			w.locked(func() {
				if h.GoneAt.IsZero() {
					w.System.connect(h)
				}
			})
		})
	}
}
