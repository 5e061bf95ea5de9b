//go:build linux

package documented

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// subject is one thing that the docs show, such as a program, a file or a command line.
type subject struct {
	name    string
	sources []string // the frozen files that it comes from

	// check returns an error if the subject does not work. It fails the test only if it cannot find that out.
	check func(*testing.T) error
}

// deliberateBreak is an exception from the promise that the docs keep working.
type deliberateBreak struct {
	changelog string   // words of its line among the upgrade steps
	names     []string // the exported names that it removes or changes
	steps     []edit   // its upgrade step, carried out on the frozen docs
}

// edit replaces each occurrence of a text in a frozen file.
type edit struct{ file, old, new string }

func (d docs) edited(t *testing.T, edits ...edit) docs {
	d = maps.Clone(d)
	for _, e := range edits {
		require.True(t, d[e.file] != nil && strings.Contains(d.text(e.file), e.old), "%s does not have %q", e.file, e.old)
		d[e.file] = &fstest.MapFile{Data: []byte(strings.ReplaceAll(d.text(e.file), e.old, e.new)), Mode: d[e.file].Mode}
	}
	return d
}

func subjectsOf(t *testing.T, release docs, provisiond string) []subject {
	module := userModuleWith(t, release)
	subjects := slices.Concat(
		packageSubjects(release, module),
		pageProgramSubjects(release, module),
		operatorSubjects(release, module),
		fragmentSubjects(release, module),
		fileSubjects(release, provisiond),
		commandSubjects(release, provisiond),
		sessionSubjects(release, provisiond),
		[]subject{metricsSubject(release, module)},
	)
	slices.SortFunc(subjects, func(a, b subject) int { return strings.Compare(a.name, b.name) })
	return subjects
}

// plantedBreaks has a mistake for each way of checking. To the suite, docs that show what the checkout lacks look like
// a checkout that has lost what the docs show.
var plantedBreaks = []struct {
	subject   string // the beginning of its name
	mistake   edit
	complaint string
}{
	{"go/pool", edit{"pool/example_test.go", "// Output:\n", "// Output:\n\t// planted\n"}, "want:\nplanted"},
	{"go/examples/dbaas", edit{"examples/dbaas/restore.go", "m.Adopt(", "m.Planted("}, "m.Planted undefined"},
	{"go/examples/host", edit{"examples/host/main.go", "func main() {", `func main() { log.Fatal("planted")`}, "planted"},
	{"go/docs/start.md", edit{"docs/start.md", "boltstore.OpenWait(", "boltstore.Planted("}, "undefined: boltstore.Planted"},
	{"go/docs/kubernetes.md", edit{operatorPage, "leader.Kill()", "leader.Planted()"}, "leader.Planted undefined"},
	{"fragment/docs/capacity.md", edit{"docs/capacity.md", "KeepStandIns:", "Planted:"}, "unknown field Planted"},
	{"file/docs/web.md", edit{"docs/web.md", "changeCommand:", "planted:"}, "planted: is not a known key"},
	{"file/docs/tasks.md", edit{"docs/tasks.md", "maxDuration:", "keepFor:"}, "maxDuration"},
	{"file/docs/queues.md", edit{"docs/queues.md", `"waiting": 7`, `"waiting": "planted"`}, "the job system"},
	{"command/status -planted", edit{commandsFile, "status -check\n", "status -planted\n"}, "-planted"},
	{"command/init planted", edit{commandsFile, "init web\n", "init planted\n"}, "planted"},
	{"metrics", edit{metricsPage, "| `_spend_capped` | group |", "| `_spend_capped` | planted |"}, "provisioning_spend_capped[planted]"},
	{"session/fleet", edit{"status/status.go", "//\tslots.json", "//\tplanted.json"}, "error: 404"},
}

func TestDocs(t *testing.T) {
	_, release := lastRelease(t)
	provisiond := buildProvisiond(t, checkout)
	var steps []edit
	for _, b := range breaks {
		steps = append(steps, b.steps...)
	}
	upgraded := release.edited(t, steps...)

	t.Run("work", func(t *testing.T) {
		t.Parallel()
		for _, s := range subjectsOf(t, upgraded, provisiond) {
			t.Run(s.name, func(t *testing.T) {
				t.Parallel()
				if err := s.check(t); err != nil {
					t.Errorf("%v\nMake this work again, or list its upgrade step in breaks_test.go.", err)
				}
			})
		}
	})

	for i, step := range steps {
		t.Run("need the step in/"+step.file, func(t *testing.T) {
			t.Parallel()
			withoutStep := release.edited(t, slices.Delete(slices.Clone(steps), i, i+1)...)
			isNeeded := slices.ContainsFunc(subjectsOf(t, withoutStep, provisiond), func(s subject) bool {
				return slices.Contains(s.sources, step.file) && s.check(t) != nil
			})
			assert.True(t, isNeeded, "%s works without replacing %q, so remove that step from breaks_test.go", step.file, step.old)
		})
	}

	t.Run("fail with a planted break in", func(t *testing.T) {
		t.Parallel()
		broken := upgraded
		for _, planted := range plantedBreaks {
			broken = broken.edited(t, planted.mistake)
		}
		subjects := subjectsOf(t, broken, provisiond)
		for _, planted := range plantedBreaks {
			t.Run(planted.subject, func(t *testing.T) {
				t.Parallel()
				for _, s := range subjects {
					if !strings.HasPrefix(s.name, planted.subject) {
						continue
					}
					if err := s.check(t); err != nil {
						require.ErrorContains(t, err, planted.complaint)
						return
					}
				}
				t.Errorf("no check notices %q in %s", planted.mistake.new, planted.mistake.file)
			})
		}
	})
}

func TestEachBreakIsInTheChangelog(t *testing.T) {
	name, _ := lastRelease(t)
	changelog, err := os.ReadFile(checkout + "/CHANGELOG.md")
	require.NoError(t, err)
	_, steps, _ := strings.Cut(string(changelog), "\n### To upgrade from "+name+"\n")
	steps, _, _ = strings.Cut(steps, "\n#")
	for _, b := range breaks {
		assert.NotZero(t, len(b.names)+len(b.steps), "%q breaks nothing that the docs show", b.changelog)
		assert.True(t, b.changelog != "" && strings.Contains(steps, b.changelog), "the changelog's steps to upgrade from %s lack %q", name, b.changelog)
	}
}
