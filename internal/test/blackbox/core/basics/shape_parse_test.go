package basics_test

import (
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

const typedShape = `{
  "groups": [{
    "groupId": "w",
    "count": 5,
    "shape": {"image": "v1", "minReliability": 0.95},
    "boot": {"env": {"A": "1"}},
    "rollout": {"surge": "25%", "minReadySeconds": 120}
  }]
}`

func TestParseShapeReadsWhatPeopleType(t *testing.T) {
	var want provisioning.ClusterShape
	require.NoError(t, json.Unmarshal([]byte(typedShape), &want))
	written, err := json.Marshal(want)
	require.NoError(t, err)
	for _, text := range []string{typedShape, string(written), "\ufeff" + typedShape, strings.ReplaceAll(typedShape, "\n", "\r\n"),
		strings.Replace(typedShape, "25%", "25 %", 1), strings.Replace(typedShape, "120", `"2m"`, 1),
		"\xff\xfe" + strings.Join(strings.Split(typedShape, ""), "\x00") + "\x00",
	} {
		shape, err := provisioning.ParseShape([]byte(text))
		require.NoError(t, err, text)
		require.Equal(t, want, shape, text)
	}
	empty, err := provisioning.ParseShape([]byte(`{"groups": []}`))
	require.NoError(t, err)
	require.NotNil(t, empty.Groups, "nil would keep the stored groups")
}

var typingErrors = []struct{ right, wrong, want string }{
	{`"groups"`, `"group"`, `group: is not a known key; did you mean "groups"? (line 2)`},
	{`"count"`, `"cuont"`, `group "w" (groups[0]) cuont: is not a known key; did you mean "count"? (line 4)`},
	{`"count"`, `"replicas"`, `the keys here are `},
	{`"count": 5`, `"count": 5, "image": "v2"`, `it belongs in "shape"`},
	{`"count": 5`, `"count": null`, `count: is null`},
	{`"count": 5`, `"count": 5, "c\u006funt": 0`, `count: is repeated (line 4)`},
	{`"count": 5,`, ``, `count: is missing (line 2)`},
	{`"count": 5`, `"count": -1`, `count: is -1, must not be negative (line 4)`},
	{`"count": 5`, `"count": 1.5`, `count: is 1.5, must be a whole number`},
	{`"count": 5`, `"count": 010`, `(line 4)`},
	{`"surge"`, `"maxSurge"`, `did you mean "surge"?`},
	{`"25%"`, `"12.5%"`, `rollout.surge: "12.5%" is neither`},
	{`"25%"`, `"125%"`, `rollout.surge: is 125%`},
	{`120`, `"1.5s"`, `must be whole seconds`},
	{`"minReliability"`, `"max_price_per_hour"`, `did you mean "maxPricePerHour"?`},
	{`0.95`, `95`, `shape.minReliability: is 95, must be 0 to 1 (line 5)`},
	{`"minReliability": 0.95`, `"maxPricePerHour": -1`, `must be 0 or more`},
	{`"A": "1"`, `"A": "1", "A": "2"`, `boot.env.A: is repeated`},
	{`{"A": "1"}`, `"TOKEN=hunter2"`, `boot.env: is a text, must be an object (line 6)`},
	{`"A": "1"`, `"TOKEN=hunter2": null`, `boot.env.TOKEN=...: is null`},
	{`"A": "1"`, `"PIN": 4711`, `boot.env.PIN: is a number, must be a text`},
	{`"env": {"A": "1"}`, `"args": "--token hunter2"`, `boot.args: is a text, must be a list`},
	{`"env": {"A": "1"}`, `"args": ["--pin", 4711]`, `boot.args[1]: is a number`},
	{`"groups": [`, `"groups": [{"groupId": "w", "count": 1}, `, `is also the name of groups[0] (line 3)`},
	{`"v1"`, `1.10`, `is 1.10, must be a text`},
	{`"v1"`, "\"\xe9\"", `must be UTF-8 (line 5)`},
	{typedShape, `{}`, `groups: is missing`},
	{typedShape, `null`, `is null`},
	{typedShape, ``, `is empty`},
	{typedShape, typedShape + typedShape, `is not JSON`},
}

func TestParseShapeNamesTheFault(t *testing.T) {
	for _, c := range typingErrors {
		shape, err := provisioning.ParseShape([]byte(strings.Replace(typedShape, c.right, c.wrong, 1)))
		require.ErrorIs(t, err, provisioning.ErrInvalidShape, c.wrong)
		require.ErrorContains(t, err, c.want)
		require.NotRegexp(t, "hunter2|4711", err.Error(), "a secret is repeated")
		require.Zero(t, shape)
	}
}

func TestParseShapeLimitsInputAndErrors(t *testing.T) {
	_, err := provisioning.ParseShape(make([]byte, 4<<20+1))
	require.ErrorContains(t, err, "at most 4194304")
	for _, text := range []string{`{"groups": [` + strings.Repeat("{},", 1e5) + `{}]}`, `{"` + strings.Repeat("x", 1e5) + `": 1}`, strings.Repeat("[", 1e5)} {
		_, err := provisioning.ParseShape([]byte(text))
		require.ErrorIs(t, err, provisioning.ErrInvalidShape)
		require.Less(t, len(err.Error()), 2000)
	}
}

// What ParseShape accepts means the same to json.Unmarshal, and can be written and read again.
func FuzzParseShape(f *testing.F) {
	f.Add([]byte(typedShape))
	for _, c := range typingErrors {
		f.Add([]byte(strings.Replace(typedShape, c.right, c.wrong, 1)))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		shape, err := provisioning.ParseShape(text)
		if err != nil {
			require.ErrorIs(t, err, provisioning.ErrInvalidShape)
			return
		}
		var plain provisioning.ClusterShape
		if json.Unmarshal(text, &plain) == nil {
			require.Equal(t, plain, shape)
		}
		written, err := json.Marshal(shape)
		require.NoError(t, err)
		_, err = provisioning.ParseShape(written)
		require.NoError(t, err)
	})
}

func TestParseRetryPolicy(t *testing.T) {
	policy, err := provisioning.ParseRetryPolicy([]byte(`{"drainTimeout": "6h", "jitter": -1, "operationTimeouts": {"CreateLease": "1m 30s"}}`))
	require.NoError(t, err)
	require.Equal(t, provisioning.RetryPolicy{DrainTimeout: 6 * time.Hour, Jitter: -1,
		OperationTimeouts: map[provisioning.OperationKind]time.Duration{provisioning.CreateLease: 90 * time.Second}}, policy)
	for text, want := range map[string]string{
		`{"drainTimeout": 3600}`:                  "with its unit",
		`{"drainTimeout": "999999d"}`:             "too long",
		`{"drainTimeout": "9999999h"}`:            "too long",
		`{"drain_timeout": "6h"}`:                 `did you mean "drainTimeout"?`,
		`{"operationTimeouts": {"Create": "1m"}}`: "operationTimeouts.Create",
		`{"jitter": 2}`:                           "must be below 1",
	} {
		_, err := provisioning.ParseRetryPolicy([]byte(text))
		require.ErrorIs(t, err, provisioning.ErrInvalidPolicy)
		require.ErrorContains(t, err, want)
	}
}

func TestAShareCanBeTooLarge(t *testing.T) {
	require.ErrorContains(t, json.Unmarshal([]byte(`{"surge": 2000000000}`), new(provisioning.Rollout)), "too large")
}

func TestAGroupNeedsACountUnderAnyDecoder(t *testing.T) {
	for _, decode := range []func([]byte, any) error{json.Unmarshal, func(text []byte, into any) error { return jsonv2.Unmarshal(text, into) }} {
		var shape provisioning.ClusterShape
		require.NoError(t, decode([]byte(`{"groups": [{"groupId": "w", "count": 0}, {"groupId": "x", "count": 2}]}`), &shape))
		require.Equal(t, 2, shape.Group("x").Count)
		for _, count := range []string{`"cuont": 3`, `"count": null`} {
			err := decode([]byte(`{"groups": [{"groupId": "w", `+count+`}]}`), new(provisioning.ClusterShape))
			require.ErrorAs(t, err, new(*provisioning.ShapeError))
			require.ErrorContains(t, err, "count")
		}
	}
	strict := json.NewDecoder(strings.NewReader(`{"groups": [{"groupId": "w", "count": 1, "shpae": {}}]}`))
	strict.DisallowUnknownFields()
	require.ErrorContains(t, strict.Decode(new(provisioning.ClusterShape)), "shpae", "the options of the decoder still hold")
}

func TestShareAcceptsNull(t *testing.T) {
	require.NoError(t, json.Unmarshal([]byte(`{"surge":1,"haltAfter":null,"maxUnavailable":null}`), new(provisioning.Rollout)))
}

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
