package config

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/schematest"
	"github.com/swactor/provisioning/internal/format/strictjson"
)

// validate also sees each file that another test of this package gives to parsed or parseEdited.
var validate = schematest.Validator(Schema)

func TestTheSchemaAcceptsTheFilesOfTheRepository(t *testing.T) {
	for _, pattern := range []string{"../../examples/*.yaml", "../../testdata/*/*.yaml", "../cli/*.yaml", "testdata/released/*.yaml"} {
		paths, err := filepath.Glob(pattern)
		require.NoError(t, err)
		require.NotEmpty(t, paths, pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			require.NoError(t, err)
			if strings.Contains(string(text), "noSuchKey") { // these files have one mistake on purpose
				assert.Regexp(t, "^.*\n.*'noSuchKey' not allowed$", validate(text), path)
			} else {
				assert.NoError(t, validate(text), path)
			}
		}
	}
}

func TestTheSchemaRefusesMistakes(t *testing.T) {
	for want, edits := range map[string][]string{
		"'regoin' not allowed":       {"region", "regoin"},
		"missing property 'max'":     {", max: 9", ""},
		"/groups/ci/jobs/max":        {"max: 9", "max: many"},
		"/groups/ci/jobs/idleTime":   inJobs("idleTime: 600"),
		"/groups/ci/jobs/maxJobTime": inJobs("maxJobTime: 2 hours"),
		"/groups/ci/membership":      inGroup("membership: raft"),
		"/groups/ci/rollout/surge":   inGroup("rollout: {surge: half}"),
		"/version":                   atTop("version: 3.8"),
		"My_Group":                   {"  ci:", "  My_Group:"},
	} {
		assert.ErrorContains(t, validate([]byte(strings.NewReplacer(edits...).Replace(soundFile))), want)
	}
}

// position is a place in the file that takes a value.
type position struct {
	*schema
	key  string // as a fault names it
	file string // a format for a file that has only this value
}

func (p position) with(value any) []byte { return fmt.Appendf(nil, p.file, value) }

func allPositions() (all []position) {
	var walk func(position)
	walk = func(p position) {
		all = append(all, p)
		below := func(s *schema, step, format string) {
			walk(position{s, strings.TrimPrefix(p.key+step, "."), string(p.with(format))})
		}
		for _, key := range slices.Sorted(maps.Keys(p.Properties)) {
			below(p.Properties[key], "."+key, "{"+key+": %v}")
		}
		if values, isMap := p.Others.(*schema); isMap {
			below(values, ".a", "{a: %v}")
		}
		if p.Items != nil {
			below(p.Items, "[0]", "[%v]")
		}
	}
	walk(position{fileSchema(), "", "%v"})
	return all
}

// readerBlames reports whether Parse has a fault at a key or within it.
func readerBlames(file []byte, key string) bool {
	_, err := Parse(file, "p.yaml")
	refused, is := errors.AsType[*Error](err)
	return is && slices.ContainsFunc(refused.Faults, func(f Fault) bool { return isWithin(f.Key, key) })
}

// hasWrongValue reports whether the validator has found more than missing keys.
func hasWrongValue(err *jsonschema.ValidationError) bool {
	_, isMissing := err.ErrorKind.(*kind.Required)
	return len(err.Causes) == 0 && !isMissing || slices.ContainsFunc(err.Causes, hasWrongValue)
}

func TestTheSchemaAgreesWithTheReaderOnEachKey(t *testing.T) {
	values := []string{"0", "1", "0.5", "true", "word", "null", "never", "25 %", "1d 12h", "2-00:00:00", "[1]", "{mistyped: 1}"}
	for _, p := range allPositions()[1:] {
		for _, value := range values {
			file := p.with(value)
			invalid, is := errors.AsType[*jsonschema.ValidationError](validate(file))
			require.True(t, is, "each of these files lacks a required key")
			if hasWrongValue(invalid) {
				key, _ := strings.CutSuffix(p.key, "[0]") // days are judged as a whole
				assert.True(t, readerBlames(file, key), "only the schema refuses %s", file)
				continue
			}
			converted, err := toJSON(file)
			require.NoError(t, err)
			if _, faults := provisioning.ParseDocument(converted, new(fileKeys)); !strings.HasSuffix(p.key, ".appId") { // whose text has no pattern
				assert.Empty(t, faults, "only the reader refuses %s", file)
			}
		}
	}
}

func TestTheTagsAgreeWithTheReader(t *testing.T) {
	for _, p := range allPositions() {
		for key, s := range p.Properties {
			assert.Regexp(t, `^[A-Z].*\.$`, s.Description, "%s.%s needs a doc tag", p.key, key)
		}
		for _, key := range p.Required {
			assert.True(t, readerBlames(p.with("{}"), strings.TrimPrefix(p.key+"."+key, ".")), "%s.%s is optional", p.key, key)
		}
		for _, value := range p.Enum {
			file := strings.Replace(string(p.with(value)), "hetzner: {", "hetzner: {networks: [1], ", 1) // for a private address
			assert.False(t, readerBlames([]byte(file), p.key), file)
		}
	}
	for keys, tags := range libraryTags {
		assert.Equal(t, slices.Sorted(maps.Keys(strictjson.KeysOf(keys))), slices.Sorted(maps.Keys(tags)))
	}
}

func TestNumbersAndBooleansAreTakenAsTyped(t *testing.T) {
	const rest = "groups: {w: {count: 1, shape: {image: V}, env: {A: V}, command: [work, V], healthCommand: [ok, V]}}\n"
	for _, typed := range strings.Fields("8 1.10 .5 1. -0 +1 1e-4 1E3 1e999 007 0x1F 1_000 123456789012345678901234567890 true True FALSE no 22:30") {
		group := func(value string) *Group {
			return parsed(t, head+strings.ReplaceAll(rest, "V", value)).Groups[0]
		}
		bare, quoted := group(typed), group(`"`+typed+`"`)
		require.Equal(t, []string{"work", typed}, bare.Program.Command)
		require.Equal(t, typed, bare.Program.Env["A"])
		require.Equal(t, quoted, bare, "removing the quotes must replace and restart nothing")
	}
}

func TestAnAnchoredNumberIsReadAsEachPlaceNeedsIt(t *testing.T) {
	f := parsed(t, head+"groups: {a: &a {count: &n 4, command: [mpirun, -n, *n]}, b: {<<: *a, env: {N: *n}}}")
	assert.Equal(t, 4, f.Group("b").Spec.Count)
	assert.Equal(t, []string{"mpirun", "-n", "4"}, f.Group("b").Program.Command)
	assert.Equal(t, "4", f.Group("b").Program.Env["N"])
}

func TestASwitchIsNotTakenForACommandOrAName(t *testing.T) {
	for _, key := range []string{"healthCommand", "setup", "files", "userDataFile"} {
		_, err := Parse([]byte(head+"version: 3\ngroups: {w: {count: 1, command: work, "+key+": false}}"), "p.yaml")
		assert.ErrorContains(t, err, key+": is true or false")
	}
}
