package stores

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// unreleased is in the column "since" of a format that only the checkout writes.
const unreleased = "the next release"

// fixtureName finds a scenario in quotes, or a pattern of files in backquotes.
var fixtureName = regexp.MustCompile("\"([^\"]+)\"|`([^`]+)`")

// fixturePlaces has the directories in which such a pattern is looked up, and the endings that it may leave out.
var fixturePlaces = []struct{ dir, ending string }{
	{"testdata/*", ""},
	{"labels/testdata/*", ""},
	{"../statedirs/testdata", ".tar.*"},
}

func TestEachFormatHasAFixture(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../FORMATS.md")
	fixture.Must(t, err)
	stored, _, _ := strings.Cut(string(page), "\n## What users keep\n")
	rows := tableRows(stored)
	if len(rows) == 0 {
		t.Fatal("the page has no table")
	}
	released := releasedSnapshots(t)
	for _, row := range rows {
		names := fixtureName.FindAllStringSubmatch(row["fixtures"], -1)
		if len(names) == 0 || strings.HasPrefix(row["fixtures"], "none") {
			t.Errorf("this row names no fixture: %s", row[wholeRow])
		}
		for _, name := range names {
			snapshots, isScenario := released[name[1]]
			isRecorded := len(snapshots) > 0 || isScenario && strings.HasSuffix(row["since"], unreleased)
			if !isRecorded && !hasFixtureFile(t, name[2]) {
				t.Errorf("the fixture %s does not exist: %s", name[0], row[wholeRow])
			}
		}
	}
}

// hasFixtureFile also takes a path from the root of the repository, but only one that leads into a directory testdata. An ordinary
// test is no fixture, because it is edited together with the code.
func hasFixtureFile(t *testing.T, pattern string) bool {
	exists := func(dir, pattern string) bool {
		found, err := filepath.Glob(filepath.Join(dir, pattern))
		fixture.Must(t, err)
		return len(found) > 0
	}
	if strings.Contains(pattern, "/testdata/") {
		return exists("../../../..", pattern)
	}
	return pattern != "" && slices.ContainsFunc(fixturePlaces, func(place struct{ dir, ending string }) bool {
		return exists(place.dir, pattern+place.ending)
	})
}

// wholeRow is the key of a row's own text.
const wholeRow = ""

// tableRows returns the cells of each row in some Markdown, by the headings of their columns.
func tableRows(text string) (rows []map[string]string) {
	var headings []string
	for line := range strings.SplitSeq(text, "\n") {
		cells := strings.Split(strings.Trim(line, "|"), "|")
		switch {
		case !strings.HasPrefix(line, "|"):
			headings = nil
		case headings == nil:
			headings = cells
		case !strings.HasPrefix(line, "|---"):
			row := map[string]string{wholeRow: line}
			for i, cell := range cells[:min(len(cells), len(headings))] {
				row[strings.TrimSpace(headings[i])] = strings.TrimSpace(cell)
			}
			rows = append(rows, row)
		}
	}
	return rows
}
