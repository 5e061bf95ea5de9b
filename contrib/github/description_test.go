// This file holds the test server and the client to GitHub's description of its API. It does so
// if GITHUB_OPENAPI names the file api.github.com.json of the npm package @octokit/openapi.

package githubprovisioning

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/stretchr/testify/assert"
)

// description is nil without the variable. The loader follows no reference to another file or host.
var description = sync.OnceValue(func() *openapi3.T {
	if file := os.Getenv("GITHUB_OPENAPI"); file != "" {
		return must(openapi3.NewLoader().LoadFromData(must(os.ReadFile(file))))
	}
	return nil
})

// TestMain loads the description outside of virtual time.
func TestMain(m *testing.M) {
	description()
	m.Run()
}

// complete adds the fields of one of GitHub's examples that an object lacks.
func complete(example string, fields object) object {
	if description() == nil {
		return fields
	}
	all := maps.Clone(description().Components.Examples[example].Value.Value.(object))
	maps.Copy(all, fields)
	return all
}

func checkExchange(route string, r *http.Request, code int, header http.Header, answer []byte) error {
	if description() == nil {
		return nil
	}
	method, path, _ := strings.Cut(route, " ")
	item := description().Paths.Value(path)
	operation := item.GetOperation(method)
	request := &openapi3filter.RequestValidationInput{Request: r, PathParams: map[string]string{},
		Route:   &routers.Route{Spec: description(), Path: path, PathItem: item, Method: method, Operation: operation},
		Options: &openapi3filter.Options{SkipSettingDefaults: true}}
	for _, parameter := range operation.Parameters {
		request.PathParams[parameter.Value.Name] = r.PathValue(parameter.Value.Name)
	}
	for name := range r.URL.Query() { // the validator accepts unknown ones
		if operation.Parameters.GetByInAndName("query", name) == nil {
			return fmt.Errorf("there is no parameter %s", name)
		}
	}
	if err := openapi3filter.ValidateRequest(r.Context(), request); err != nil {
		return err
	}
	return openapi3filter.ValidateResponse(r.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: request, Status: code, Header: header, Body: io.NopCloser(bytes.NewReader(answer))})
}

func TestTheDescriptionRefusesWrongForms(t *testing.T) {
	if description() == nil {
		t.Skip("GITHUB_OPENAPI is not set; the full form of make e2e ONLY=agents sets it")
	}
	check := func(query, answer string) error {
		r := httptest.NewRequest("GET", "/orgs/acme/actions/runners?"+query, nil)
		r.SetPathValue("org", "acme")
		return checkExchange("GET /orgs/{org}/actions/runners", r, 200, http.Header{"Content-Type": {"application/json"}}, []byte(answer))
	}
	const empty = `{"total_count": 0, "runners": []}`
	assert.NoError(t, check("page=1", empty))
	assert.Error(t, check("page=first", empty))
	assert.Error(t, check("label=big", empty))
	assert.Error(t, check("page=1", `{"total_count": 1, "runners": [{"id": 1}]}`))
}
