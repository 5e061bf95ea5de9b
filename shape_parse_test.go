package provisioning_test

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

type serviceFile struct {
	Text   struct{ Offset float64 }          `json:"text"`
	Wait   time.Duration                     `json:"wait"`
	Shapes map[string]provisioning.NodeShape `json:"shapes"`
	Groups []provisioning.NodeGroupSpec      `json:"groups"`
}

func TestParseDocumentKnowsLinesAndKeys(t *testing.T) {
	var file serviceFile
	doc, faults := provisioning.ParseDocument([]byte(`{
		"text": {"Offset": -1.5}, "wait": "2m",
		"shapes": {"z": {},
			"a": {
				"image": "debian"}},
		"groups": [
			{"count": 0}]}`), &file)
	require.Empty(t, faults)
	require.Equal(t, -1.5, file.Text.Offset)
	require.Equal(t, 2*time.Minute, file.Wait)
	require.Equal(t, "debian", file.Shapes["a"].Image)

	for path, want := range map[string]int{"": 1, "none": 1, "text.Offset": 2, "shapes.a.image": 5, "shapes.a.zone": 4,
		"groups[0].capacity.alternatives[2].name": 7, "groups[1]": 6} {
		require.Equal(t, want, doc.Line(path), path)
	}
	require.Equal(t, []string{"text", "wait", "shapes", "groups"}, doc.Keys(""))
	doc.Keys("shapes")[0] = "the caller's"
	require.Equal(t, []string{"z", "a"}, doc.Keys("shapes"))
	require.Empty(t, doc.Keys("groups"))
}

func TestParseDocumentDetails(t *testing.T) {
	doc, faults := provisioning.ParseDocument([]byte(`{"wiat": "1s", "Offset": 1, "shapes": null, "groups": 1}`), new(serviceFile))
	require.Len(t, faults, 4)
	known := []string{"groups", "shapes", "text", "wait"}
	require.Equal(t, provisioning.FaultDetail{Unknown: true, Known: known, Meant: "wait"}, doc.Detail("wiat"))
	require.Equal(t, "text.Offset", doc.Detail("Offset").Meant)
	require.Equal(t, provisioning.FaultDetail{Null: true}, doc.Detail("shapes"))
	require.Equal(t, provisioning.FaultDetail{Want: reflect.Slice}, doc.Detail("groups"))
	require.Zero(t, doc.Detail("text"))
}

func TestParseDocumentFaults(t *testing.T) {
	_, faults := provisioning.ParseDocument([]byte(`{"wait": "hunter2",
		"shapes": {"a": {"maxPricePerHour": -1, "minReliability": 2}},
		"groups": [{}]}`), new(serviceFile))
	require.Equal(t, []provisioning.DocumentFault{
		{Path: "wait", Line: 1, Problem: `is a text, must be a duration with its unit, such as "90s" or "6h"`},
		{Path: "shapes.a.maxPricePerHour", Line: 2, Problem: "is a number, must be 0 or more"},
		{Path: "shapes.a.minReliability", Line: 2, Problem: "is a number, must be 0 to 1"},
		{Path: "groups[0].count", Line: 3, Problem: "is missing"},
	}, faults)

	for _, text := range []string{"", "[]", "{", "\xff", strings.Repeat(" ", 5<<20)} {
		doc, faults := provisioning.ParseDocument([]byte(text), new(serviceFile))
		require.Len(t, faults, 1)
		require.Empty(t, faults[0].Path)
		require.Equal(t, 1, doc.Line("wait"))
	}
	_, faults = provisioning.ParseDocument([]byte(`{"groups": [`+strings.Repeat("1, ", 30)+`1]}`), new(serviceFile))
	require.Len(t, faults, 20)
}
