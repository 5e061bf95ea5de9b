package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

func filesOf(texts map[string]string) files {
	all := files{}
	for name, text := range texts {
		all[name] = file{[]byte(text), 0o666}
	}
	return all
}

const releasedTests = `package pool
import (
	"os"
	"strconv"
	"testing"
)
type world struct{ n int }
type wrapped struct{ world }
func text() string { return strconv.Itoa(private) }
func expect(t *testing.T, holds bool) { if !holds { t.Fatal("it differs") } }
func TestPanics(t *testing.T) { go Start(); select {} }
func TestClash(t *testing.T) { expect(t, wrapped{world{1}}.world.n == 1) }
func TestPrivate(t *testing.T) { expect(t, text() == "1") }
func TestBridged(t *testing.T) { expect(t, oldName == 1 && moved{field: 1}.field == 1) }
func TestFlaky(t *testing.T) { expect(t, os.Mkdir("tried", 0o777) != nil) }
func TestLimit(t *testing.T) {
	t.Run("accepted", func(t *testing.T) { expect(t, Limit == 1) })
	t.Run("new", func(t *testing.T) { expect(t, Limit == 1) })
}
`

func TestAChangeIsFoundAlthoughItsTestHasChangedWithIt(t *testing.T) {
	verify.Slow(t)
	root := t.TempDir()
	require.NoError(t, filesOf(map[string]string{
		"go.mod": "module example\ngo 1.26\n", "pool/pool_test.go": releasedTests, "README.md": "The limit\nis two.",
	}).write(root))
	var tree []byte
	for _, args := range []string{"init", "add .", "write-tree"} {
		var err error
		tree, err = output(t.Context(), root, "git", strings.Fields(args)...)
		require.NoError(t, err)
	}
	require.NoError(t, filesOf(map[string]string{
		releasesFile:                        "older\n" + string(tree),
		movesFile:                           "# no package has moved",
		"pool/pool.go":                      "package pool\nconst Limit, newName, world = 2, 1, 0\ntype moved struct{ Field int }\nfunc Start() { panic(`at the start`) }",
		"pool/pool_test.go":                 "package pool",
		bridgesDir + "/pool/bridge_test.go": "package pool\nconst oldName = newName",
		acceptedFile: `pool TestLimit/accepted promise: README.md "The limit is two."
			pool TestClash message: it passes
			pool TestMissing private: it does not exist`,
	}).write(root))

	var out strings.Builder
	require.ErrorIs(t, compare(t.Context(), options{root: root, suites: []suite{{dir: "pool"}}}, &out), errDiffers)
	for _, want := range []string{
		"not accepted: pool TestLimit/new\n", "it differs",
		"not accepted: pool TestPanics\n", "panic: at the start",
		"not accepted: pool pool_test.go\n", "undefined: private",
		"stale line: pool TestClash ", "stale line: pool TestMissing ",
		"note: pool TestFlaky has failed once", "--- FAIL: TestFlaky",
		"pool: 3 pass, 2 fail, 0 skip, 1 left out in 1 files; 5 problems",
	} {
		assert.Contains(t, out.String(), want)
	}
}

func TestALineNeedsAReason(t *testing.T) {
	release := filesOf(map[string]string{"doc.go": "// It never\n// fails."})
	for line, want := range map[string]string{
		`pool TestA`:                            "want a package",
		`pool TestA better: for most`:           "want a package",
		`poll TestA message: reworded`:          "no suite runs",
		`pool TestA promise: it never fails`:    "want promise: FILE",
		`pool TestA promise: doc.go "It fails"`: "does not say",
	} {
		_, err := parseAccepted(`pool TestB promise: doc.go "It never fails."`+"\n"+line, release)
		assert.ErrorContains(t, err, ":2: ", line)
		assert.ErrorContains(t, err, want, line)
	}
}

func TestWhatALineAccepts(t *testing.T) {
	r := result{
		omitted:  omissions{causes: map[string]string{"a_test.go": "undefined"}, tests: []string{"TestGone"}},
		compiled: []string{"TestA", "TestSkipped", "TestNotChosen"},
		outcomes: outcomes{"TestA": {verdict: failed}, "TestA/b": {verdict: failed}, "TestSkipped": {verdict: skipped}},
	}
	complete := []acceptance{"a_test.go", "TestA/...", "TestSkipped/b", "TestNotChosen"}
	assert.Empty(t, r.problems(complete))
	assert.Len(t, r.problems([]acceptance{"a_test.go", "TestA"}), 2, "a test does not stand for its subtests")

	r.omitted.tests = append(r.omitted.tests, "TestGoneToo")
	assert.Contains(t, strings.Join(r.problems(complete), ""), "has lost more than 25%")
}

func TestAPercentageAcceptsLostTestsButNoFailures(t *testing.T) {
	r := result{
		suite:    suite{dir: "pool"},
		omitted:  omissions{causes: map[string]string{"a_test.go": "undefined"}, tests: []string{"TestGone", "TestGoneToo"}},
		compiled: []string{"TestA", "TestB"},
	}
	problems := func(a acceptance) string { return strings.Join(r.problems([]acceptance{a}), "\n") }
	assert.Empty(t, problems("50%"))
	assert.Contains(t, problems("49%"), "has lost more than 49%")

	r.outcomes = outcomes{"TestA": {verdict: failed}}
	assert.Contains(t, problems("50%"), "not accepted: pool TestA")

	r.omitted.tests = nil
	assert.Contains(t, problems("50%"), "stale line: pool 50%")
}

func TestTestsFollowTheirPackage(t *testing.T) {
	moves, err := parseMoves("# a comment\ninternal/shell  internal/supervise/shell\n")
	require.NoError(t, err)
	user := func(dir string) string {
		return `import "` + modulePath + "/" + dir + `"; const scripts = "../` + dir + `/*.sh"`
	}
	release := filesOf(map[string]string{
		"internal/shell/testdata/a.txt": user("internal/shell"),
		"internal/shellfish/a_test.go":  user("internal/shellfish"),
		"members/a_test.go":             user("internal/shell"),
	})
	want := filesOf(map[string]string{
		"internal/supervise/shell/testdata/a.txt": user("internal/shell"),
		"internal/shellfish/a_test.go":            user("internal/shellfish"),
		"members/a_test.go":                       user("internal/supervise/shell"),
	})
	assert.Equal(t, want, release.relocate(moves))
	assert.Equal(t, want, want.relocate(moves), "the files of the checkout stay as they are")

	_, err = parseMoves("internal/shell")
	assert.ErrorContains(t, err, ":1: want the old and the new path")
}

func TestAnAcceptedSubtestIsNotCalledFlaky(t *testing.T) {
	r := result{flaky: outcomes{"TestA": {verdict: failed}, "TestA/always": {verdict: failed}, "TestA/once": {verdict: failed}}}
	var out strings.Builder
	r.report(&out, []acceptance{"TestA/always"})
	assert.Contains(t, out.String(), "TestA/once has failed once")
	assert.NotContains(t, out.String(), "TestA/always has failed once")
}
