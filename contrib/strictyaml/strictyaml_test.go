package strictyaml_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/strictyaml"
)

const typed = `# two groups
groups:
  - &base
    groupId: a
    count: 2
    shape: {image: v1, maxPricePerHour: .5, interruptible: True}
    boot:
      env: {N: four, ON: yes, NULL: off, 8080: web, UMASK: 022, DAY: 2026-01-01}
      args:
        - |
          two
          lines
  - groupId: b
    <<: [{count: 3, role: spare}, *base]
    role: worker
`

func TestFileAsPeopleTypeIt(t *testing.T) {
	for _, file := range []string{typed, "\ufeff" + typed, strings.ReplaceAll(typed, "\n", "\r\n"), "---\n" + typed + "...\n", "---\n---\n" + typed + "---\n# no more\n",
		"\xff\xfe" + strings.Join(strings.Split(typed, ""), "\x00") + "\x00"} {
		shape, err := parseYAML([]byte(file))
		require.NoError(t, err, file)
		require.Len(t, shape.Groups, 2)
		a, b := shape.Groups[0], shape.Groups[1]
		require.Equal(t, map[string]string{"N": "four", "ON": "yes", "NULL": "off", "8080": "web", "UMASK": "022", "DAY": "2026-01-01"}, a.Boot.Env)
		require.Equal(t, []string{"two\nlines\n"}, a.Boot.Args)
		require.Equal(t, 0.5, *a.Shape.MaxPricePerHour)
		require.True(t, a.Shape.Interruptible)
		a.GroupID, a.Count, a.Role = "b", 3, "worker"
		require.Equal(t, a, b)
	}
}

var typingErrors = []struct{ right, wrong, want string }{
	{typed, typed + "---\n" + typed, "line 16: a second document"},
	{"  - groupId: b", "---\n  - groupId: b", "line 15: this line is in a second document"},
	{typed, "  groups:\n  - {groupId: a, count: 2}\n- {groupId: b, count: 3}\n", "line 3: text follows the end"},
	{typed, "{groups: []}}", "line 1: text follows the end"},
	{typed, typed + "...\ngroups: []\n", "line 17: a second document"},
	{typed, typed + "groups: []\n", "line 16: a key is repeated; the first is in line 2"},
	{typed, "# nothing\n", "it is empty"},
	{"groupId: b", "groupId: a", "(line 13)"},
	{"    count: 2\n", "", "count: is missing (line 3)"},
	{"count: 2", "count: 010", `count: is "010", must be a whole number`},
	{"role: worker", "rolle: worker", `did you mean "role"? (line 15)`},
	{"count: 3", "count: -1", "must not be negative (line 14)"},
	{"image: v1", "image: 1.10", "is 1.10, must be a text in quotes (line 6)"},
	{"image: v1", "image: {{ image }}", "line 6: a key must be a text"},
	{"*base]", "base]", "line 14: << needs a mapping"},
	{"count: 2", "count: 2\n    <<: *base", "line 3: an anchor contains an alias of itself"},
	{"count: 2", "count: [*base]", "line 3: an anchor contains an alias of itself"},
	{"four", "*hunter2", "line 8: an alias has no anchor"},
	{"four", "[*.log]", "line 8: an alias has no anchor; quote a text that begins with *"},
	{"four", "[*]", "line 8: quote a text that begins with *"},
	{"four", "!hunter2 ", "line 8: tags are not supported"},
	{"four", "!!int hunter2", "line 8: tags are not supported"},
	{"four", "@hunter2", "line 8: indent with spaces instead of tabs, and quote"},
	{"role: worker", "role: hunter2: a", "line 15: a colon is out of place; quote a text"},
	{"groupId: a", "groupId:a", "line 5: a colon is out of place"},
	{"four", `"hunter2\."`, "line 8: a backslash between double quotes"},
	{"role: worker", "role: [\n", "line 15: did not find expected node content"},
	{"    role: worker", "   role: worker", "line 15: the line does not fit"},
	{"    role: worker\n", "   role: worker", "line 15: the line does not fit"},
	{"      args:", "     args:", "line 9: the line does not fit"},
	{"    count: 2", "\tcount: 2", "line 5: the line does not fit"},
	{"# two groups", "```yaml", "line 1: indent with spaces"},
	{"N: four", "TOKEN=hunter2", "is null, must have a value (line 8)"},
	{"- |", "--token hunter2", "args: is a text, must be a list (line 9)"},
}

func TestErrorsNameTheLine(t *testing.T) {
	for _, c := range typingErrors {
		_, err := parseYAML([]byte(strings.Replace(typed, c.right, c.wrong, 1)))
		require.ErrorContains(t, err, c.want, c.wrong)
		require.NotContains(t, err.Error(), "hunter2")
	}
}

func TestLimits(t *testing.T) {
	expands := func(levels int, form string) (file string) {
		for i := range levels {
			file += fmt.Sprintf("a%d: &a%[1]d "+form+"\n", i+1, i)
		}
		return "a0: &a0 {}\n" + file
	}
	for file, want := range map[string]string{
		strings.Repeat("#", 4<<20+1):            "at most 4194304",
		expands(40, "[*a%[2]d, *a%[2]d]"):       "expands to more than",
		expands(40, "{<<: [*a%[2]d, *a%[2]d]}"): "expands to more than",
		expands(200, "[*a%[2]d]"):               "nested more than 100 deep",
	} {
		_, err := strictyaml.ToJSON([]byte(file))
		require.ErrorIs(t, err, strictyaml.ErrInvalid)
		require.ErrorContains(t, err, want)
	}
}

func FuzzToJSON(f *testing.F) {
	for _, c := range typingErrors {
		f.Add([]byte(strings.Replace(typed, c.right, c.wrong, 1)))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		if text, err := strictyaml.ToJSON(file); err != nil {
			require.ErrorIs(t, err, strictyaml.ErrInvalid)
		} else {
			require.True(t, json.Valid(text), "%s", text)
		}
	})
}
