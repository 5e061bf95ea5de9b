// This file compares the routes of the status page.

package compat

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/swactor/provisioning/status"
)

// facts is a set of statements about a build. A later build may only add to them.
type facts map[string]bool

func (f facts) save(t *testing.T) { save(t, "facts.json", slices.Sorted(maps.Keys(f))) }

// keepSaved fails unless f has all that the writer has saved.
func (f facts) keepSaved(t *testing.T) {
	var written []string
	load(t, "facts.json", &written)
	if len(written) == 0 {
		t.Fatal("found nothing to compare in the release")
	}
	for _, fact := range written {
		if !f[fact] {
			t.Error("gone or changed:", fact)
		}
	}
}

// call sends a request to a status page, adds its answer, and returns the body.
func (f facts) call(t *testing.T, handler http.Handler, method, route string, want int) []byte {
	t.Helper()
	answer := httptest.NewRecorder()
	handler.ServeHTTP(answer, httptest.NewRequest(method, "http://localhost/fleet/"+route, nil))
	if answer.Code != want {
		t.Fatalf("%s /%s has status %d, want %d: %s", method, route, answer.Code, want, answer.Body)
	}
	f.addAnswer(t, fmt.Sprint(method, " /", route, " ", want, " "), answer.Header().Get("Content-Type"), answer.Body.Bytes())
	return answer.Body.Bytes()
}

// addAnswer adds the content type of an answer, and the fields of its JSON.
func (f facts) addAnswer(t *testing.T, name, kind string, text []byte) {
	f[name+kind] = true
	if kind == "application/json" {
		var body any
		must(t, json.Unmarshal(text, &body))
		addFields(f, name, body)
	}
}

// routes returns the status and content type of each route, and the fields of its JSON.
func routes(t *testing.T) facts {
	facts := facts{}
	synctest.Test(t, func(t *testing.T) {
		s := format1.open(t, t.TempDir(), newCloud())
		s.wait(time.Minute)
		s.image("v2") // so that the answers describe a rollout
		call := func(handler http.Handler, method, route string, want int) {
			facts.call(t, handler, method, route, want)
		}
		readOnly, withActions := status.Handler(s.Controller), status.HandlerWithActions(s.Controller)
		for _, route := range []string{"", "status.json", "slot.json?id=w-0", "healthz"} {
			call(readOnly, "GET", route, http.StatusOK)
			call(withActions, "GET", route, http.StatusOK)
		}
		call(readOnly, "GET", "slot.json?id=none-0", http.StatusNotFound)
		for _, route := range []string{"pause", "resume", "replace?id=w-0", "retry?id=w"} {
			call(readOnly, "POST", route, http.StatusMethodNotAllowed)
			call(withActions, "POST", route, http.StatusNoContent)
		}
	})
	return facts
}

// addFields adds the path and type of each value in a JSON value.
func addFields(facts map[string]bool, path string, value any) {
	switch v := value.(type) {
	case nil:
	case map[string]any:
		for key, field := range v {
			addFields(facts, path+"."+key, field)
		}
	case []any:
		for _, element := range v {
			addFields(facts, path+"[]", element)
		}
	default:
		facts[fmt.Sprintf("%s %T", path, v)] = true
	}
}

func TestWriteRoutes(t *testing.T) { routes(t).save(t) }
func TestReadRoutes(t *testing.T)  { routes(t).keepSaved(t) }
