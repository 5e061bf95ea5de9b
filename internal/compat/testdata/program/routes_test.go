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

// routes returns the status and content type of each route, and the fields of its JSON.
func routes(t *testing.T) map[string]bool {
	facts := map[string]bool{}
	synctest.Test(t, func(t *testing.T) {
		s := open(t, t.TempDir(), newCloud())
		s.wait(time.Minute)
		s.image("v2") // so that the answers describe a rollout
		call := func(handler http.Handler, method, route string, want int) {
			answer := httptest.NewRecorder()
			handler.ServeHTTP(answer, httptest.NewRequest(method, "http://localhost/fleet/"+route, nil))
			if answer.Code != want {
				t.Fatalf("%s /%s has status %d, want %d: %s", method, route, answer.Code, want, answer.Body)
			}
			name, kind := fmt.Sprint(method, " /", route, " ", want, " "), answer.Header().Get("Content-Type")
			facts[name+kind] = true
			if kind == "application/json" {
				var body any
				must(t, json.Unmarshal(answer.Body.Bytes(), &body))
				addFields(facts, name, body)
			}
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

func TestWriteRoutes(t *testing.T) { save(t, "routes.json", slices.Sorted(maps.Keys(routes(t)))) }

func TestReadRoutes(t *testing.T) {
	var written []string
	load(t, "routes.json", &written)
	got := routes(t)
	for _, fact := range written {
		if !got[fact] {
			t.Error("gone or changed:", fact)
		}
	}
}
