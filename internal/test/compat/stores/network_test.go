// This file carries the reports of machines to the service.
//
// A machine in memory cannot outlive its process, so a snapshot has its last reports instead. In the next process,
// a stand-in repeats those word for word, whatever it is told. New machines are ordinary ones.

package stores

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	formType       = "application/x-www-form-urlencoded"
	membersPath    = "/home/members"
	reportInterval = 5 * time.Second
)

type network struct {
	mu      sync.Mutex
	service http.Handler                 // nil while the machines cannot reach it
	reports map[string]map[string]string // by the header Authorization, and then by the path
	told    map[string]bool              // each line that a stand-in has received
}

// connect sends the requests of all machines to a handler. With nil, they fall silent.
func (n *network) connect(service http.Handler) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.service = service
	clear(n.reports)
}

func (n *network) ServeHTTP(answer http.ResponseWriter, request *http.Request) {
	n.mu.Lock()
	service := n.service
	n.mu.Unlock()
	if service == nil {
		http.Error(answer, "no route to the service", http.StatusBadGateway)
		return
	}
	if request.Header.Get("Content-Type") == formType && request.URL.RawQuery == "" {
		if err := n.noteReport(request); err != nil {
			panic(err) // the request comes from this process
		}
	}
	service.ServeHTTP(answer, request)
}

// noteReport keeps a report if it can be repeated in each interval. The others bring news, or wait for an order.
func (n *network) noteReport(request *http.Request) error {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		return err
	}
	request.Body = io.NopCloser(bytes.NewReader(body))
	form, err := url.ParseQuery(string(body))
	if err != nil || form.Has("script") || form.Has("ticket") || form.Has("repeats") {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	sender := request.Header.Get("Authorization")
	if n.reports[sender] == nil {
		n.reports[sender] = map[string]string{}
	}
	n.reports[sender][request.URL.Path] = string(body)
	return nil
}

func (n *network) lastReports(m machine) map[string]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.reports[m.Authorization])
}

func (n *network) post(ctx context.Context, authorization, path, form string) *httptest.ResponseRecorder {
	request := httptest.NewRequestWithContext(ctx, http.MethodPost, path, strings.NewReader(form))
	request.Header.Set("Authorization", authorization)
	request.Header.Set("Content-Type", formType)
	answer := httptest.NewRecorder()
	n.ServeHTTP(answer, request)
	return answer
}

func (n *network) noteAnswer(answer string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for line := range strings.SplitSeq(answer, "\n") {
		n.told[line] = true
	}
}

// hasTold reports whether an answer to a stand-in has had a line.
func (n *network) hasTold(line string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.told[line]
}

// toldValues returns the values that the answers to stand-ins have given to a variable, in order and without quotes.
func (n *network) toldValues(variable string) (values []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for line := range n.told {
		if value, isOfVariable := strings.CutPrefix(line, variable+"="); isOfVariable {
			values = append(values, strings.Trim(value, "'"))
		}
	}
	slices.Sort(values)
	return values
}

// standIn repeats the reports of a machine until that is destroyed, or the test ends. It notes what would disturb a real one.
func (w *world) standIn(m machine) {
	ctx := w.t.Context()
	for ; ctx.Err() == nil; time.Sleep(reportInterval) {
		if _, exists := w.cloud.find(m.Lease); !exists {
			return
		}
		for _, path := range slices.Sorted(maps.Keys(m.Reports)) {
			answer := w.network.post(ctx, m.Authorization, path, m.Reports[path])
			w.network.noteAnswer(answer.Body.String())
			report, err := url.ParseQuery(m.Reports[path])
			if err != nil {
				w.t.Error(err)
			}
			if verb := disturbance(report, answer); verb != "" {
				w.cloud.note(verb, m)
			}
		}
	}
}

// disturbance returns what an answer of phonehome, agents or members does to the sender of a report, or "" if that goes on
// as before.
func disturbance(report url.Values, answer *httptest.ResponseRecorder) (verb string) {
	switch {
	case answer.Code >= http.StatusInternalServerError: // the machine tries again
		return ""
	case answer.Code != http.StatusOK:
		return "refuse"
	}
	text := answer.Body.String()
	if !strings.HasPrefix(text, "# members") {
		words := strings.Fields(text)
		if len(words) > 0 && slices.Contains([]string{"drain", "stop", "exit"}, words[0]) {
			return words[0]
		}
		return ""
	}

	variables := map[string]string{}
	for line := range strings.SplitSeq(text, "\n") {
		name, value, _ := strings.Cut(line, "=")
		variables[name] = strings.Trim(value, "'")
	}
	isNew := func(variable, field string) bool {
		return variables[variable] != "" && variables[variable] != report.Get(field)
	}
	isRunning := report.Get("running") == "1"
	switch {
	case variables["swactor_leave"] != "":
		return "hand-over"
	case isRunning && variables["order"] == "stop":
		return "stop"
	case isNew("swactor_program", "program"), isNew("swactor_release", "release"):
		return "deploy"
	case variables["order"] == "run" && isNew("next", "round"):
		return "restart"
	}
	return ""
}
