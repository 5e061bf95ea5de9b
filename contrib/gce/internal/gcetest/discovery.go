// This file checks requests and answers against Google's description of the API.

package gcetest

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Discovery is the discovery document of the API, from which the SDK is generated. Its format
// is described at https://developers.google.com/discovery/v1/reference/apis.
type Discovery struct {
	BasePath   string
	Parameters map[string]*schema // that all methods take
	Schemas    map[string]*schema
	Resources  map[string]struct{ Methods map[string]*method }
}

type method struct {
	ID, HTTPMethod, Path string
	Parameters           map[string]*schema
	Request, Response    *schema
}

type schema struct {
	Ref                   string `json:"$ref"`
	Type, Format, Pattern string
	Enum                  []string
	ReadOnly              bool
	Location              string // of a parameter: "path" or "query"
	Properties            map[string]*schema
	AdditionalProperties  *schema
	Items                 *schema
	Annotations           struct{ Required []string } // the methods that need a property
}

// ReadDiscovery returns the document in the version of the SDK that this module requires.
var ReadDiscovery = sync.OnceValues(func() (*Discovery, error) {
	list := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "google.golang.org/api")
	list.Env, list.Stderr = append(os.Environ(), "GOPROXY=off"), os.Stderr // the test was built from it
	dir, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("gcetest: cannot find the SDK: %w", err)
	}
	text, err := os.ReadFile(filepath.Join(strings.TrimSpace(string(dir)), "compute", "v1", "compute-api.json"))
	if err != nil {
		return nil, err
	}
	d := new(Discovery)
	return d, json.Unmarshal(text, d)
})

// checkRequest checks the parameters and the body of a request that has the path of a method.
func (d *Discovery) checkRequest(m *method, r *http.Request, body []byte) error {
	var errs []error
	for name, parameter := range m.Parameters {
		if parameter.Location == "path" {
			errs = append(errs, parameter.checkText(name, r.PathValue(name)))
		}
	}
	for name, values := range r.URL.Query() {
		parameter := m.Parameters[name]
		if parameter == nil {
			parameter = d.Parameters[name]
		}
		if parameter == nil || parameter.Location != "query" {
			errs = append(errs, fmt.Errorf("%s: unknown parameter", name))
			continue
		}
		errs = append(errs, parameter.checkText(name, values[0]))
	}
	switch {
	case m.Request != nil:
		errs = append(errs, d.checkBody(m.Request, m.ID, body))
	case len(body) > 0:
		errs = append(errs, errors.New("the method takes no body"))
	}
	return errors.Join(errs...)
}

// checkBody checks the JSON of a request to the method with an ID, or of an answer if the ID is empty.
func (d *Discovery) checkBody(s *schema, requestTo string, body []byte) error {
	var value any
	if err := json.Unmarshal(body, &value); err != nil {
		return err
	}
	return d.check(s, requestTo, s.Ref, value)
}

func (d *Discovery) check(s *schema, requestTo, path string, value any) error {
	if s.ReadOnly && requestTo != "" {
		return fmt.Errorf("%s: is output only", path)
	}
	if s.Ref != "" {
		s = d.Schemas[s.Ref]
	}
	switch value := value.(type) {
	case string:
		if s.Type == "string" {
			return s.checkText(path, value)
		}
	case bool:
		if s.Type == "boolean" {
			return nil
		}
	case float64:
		if s.Type == "number" || s.Type == "integer" && value == math.Trunc(value) {
			return nil
		}
	case []any:
		if s.Type == "array" {
			var errs []error
			for i, item := range value {
				errs = append(errs, d.check(s.Items, requestTo, fmt.Sprintf("%s[%d]", path, i), item))
			}
			return errors.Join(errs...)
		}
	case map[string]any:
		if s.Type == "object" {
			return d.checkObject(s, requestTo, path, value)
		}
	}
	return fmt.Errorf("%s: %v is no %s", path, value, s.Type)
}

func (d *Discovery) checkObject(s *schema, requestTo, path string, object map[string]any) error {
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(object)) {
		property := s.Properties[name]
		if property == nil {
			property = s.AdditionalProperties
		}
		if property == nil {
			errs = append(errs, fmt.Errorf("%s.%s: unknown field", path, name))
			continue
		}
		errs = append(errs, d.check(property, requestTo, path+"."+name, object[name]))
	}
	for name, property := range s.Properties {
		if slices.Contains(property.Annotations.Required, requestTo) && object[name] == nil {
			errs = append(errs, fmt.Errorf("%s.%s: is required", path, name))
		}
	}
	return errors.Join(errs...)
}

// formats has the patterns of the numbers that JSON carries as strings.
var formats = map[string]string{"int64": `-?\d+`, "uint64": `\d+`, "uint32": `\d+`}

func (s *schema) checkText(path, text string) error {
	if s.Enum != nil && !slices.Contains(s.Enum, text) {
		return fmt.Errorf("%s: %q is none of %v", path, text, s.Enum)
	}
	for _, pattern := range []string{s.Pattern, formats[s.Format]} {
		if pattern != "" && !matches(pattern, text) {
			return fmt.Errorf("%s: %q does not match %s", path, text, pattern)
		}
	}
	return nil
}

// compiled has the *regexp.Regexp of each pattern that was used.
var compiled sync.Map

// matches reports whether a pattern matches a whole text.
func matches(pattern, text string) bool {
	re, ok := compiled.Load(pattern)
	if !ok {
		re, _ = compiled.LoadOrStore(pattern, regexp.MustCompile(`^(?:`+pattern+`)$`))
	}
	return re.(*regexp.Regexp).MatchString(text)
}
