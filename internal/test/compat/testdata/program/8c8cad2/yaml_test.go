// This file checks that strictyaml makes the same JSON of typed.yaml.

package compat

import (
	"bytes"
	_ "embed"
	"encoding/json"
	"testing"

	"github.com/swactor/provisioning/contrib/strictyaml"
)

//go:embed typed.yaml
var typedYAML string

// converted returns the JSON of each form of the file, without its white space.
func converted(t *testing.T) map[string]string {
	files := encodings([]byte(typedYAML))
	files["markers"] = []byte("---\n" + typedYAML + "...\n")
	files["empty-documents"] = []byte("---\n---\n" + typedYAML + "---\n# no more\n")
	files["json"] = []byte(`{"groups": [{"groupId": "a", "count": 2}]}`)
	all := map[string]string{}
	for name, file := range files {
		text, err := strictyaml.ToJSON(file)
		if err != nil {
			t.Fatalf("%s is refused: %v", name, err)
		}
		var compact bytes.Buffer
		must(t, json.Compact(&compact, text))
		all[name] = compact.String()
	}
	return all
}

func TestWriteYAML(t *testing.T) { save(t, "converted.json", converted(t)) }
func TestReadYAML(t *testing.T)  { sameAsSaved(t, "converted.json", converted(t)) }
