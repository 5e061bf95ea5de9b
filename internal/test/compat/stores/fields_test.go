package stores

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// Most memos are JSON, whose reader skips an unknown name. So a renamed field is lost without an error, and that may show
// only hours later. One type serves the reader and the writer, so this test looks for the name in what the checkout writes.
func TestStoredNamesAreStillInUse(t *testing.T) {
	t.Parallel()
	written := storedNames{}
	for _, s := range scenarios {
		written.add(t, s.record(t).Records, s.name)
	}
	released := storedNames{}
	for name, snapshots := range releasedSnapshots(t) {
		for release, s := range snapshots {
			released.add(t, s.Records, name+" of "+release)
		}
	}
	written.expectAll(t, released)
}

// storedNames has the kinds of records, such as "memo/pool", and their JSON names, such as "memo/pool: uses". Each value
// is the first snapshot with that name in alphabetical order.
type storedNames map[string]string

var (
	clusterPrefix = regexp.MustCompile(`^cluster/[^/]+/(run/)?`)
	recordKind    = regexp.MustCompile(`^(memo/[^/]+(//[^/]+)?|archive/(outage|abandoned)|[^/]+)`)
	fieldName     = regexp.MustCompile(`^[A-Za-z]+$`) // other keys are data, such as digests and the names of slots
)

func (n storedNames) expectAll(t *testing.T, released storedNames) {
	for _, name := range slices.Sorted(maps.Keys(released)) {
		isObsolete := strings.HasPrefix(name, "archive/outage") // the scenario "outage" shows that nothing is lost with it
		if n[name] == "" && !isObsolete {
			t.Errorf("the checkout no longer stores %q, which %s has", name, released[name])
		}
	}
}

func (n storedNames) add(t *testing.T, r records, source string) {
	const checksumLength = 4
	for key, value := range r {
		kind := recordKind.FindString(clusterPrefix.ReplaceAllString(key, ""))
		if strings.HasSuffix(key, "/task") {
			kind += "/task"
		}
		n.note(kind, source)
		for _, text := range [][]byte{value, value[:max(0, len(value)-checksumLength)]} {
			if json.Valid(text) {
				n.addFields(kind, fixture.Decode[any](t, text), source)
			}
		}
	}
}

func (n storedNames) addFields(kind string, value any, source string) {
	switch value := value.(type) {
	case map[string]any:
		for name, field := range value {
			if fieldName.MatchString(name) && !slices.Contains(fixture.Retired, name) {
				n.note(kind+": "+name, source)
			}
			n.addFields(kind, field, source)
		}
	case []any:
		for _, element := range value {
			n.addFields(kind, element, source)
		}
	}
}

func (n storedNames) note(name, source string) {
	if n[name] == "" || source < n[name] {
		n[name] = source
	}
}
