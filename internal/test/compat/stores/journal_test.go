package stores

import (
	"fmt"
	"hash/crc32"
	"regexp"
	"strings"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// A later release may decide otherwise, so a replay need not reach the end of a journal. But a key that it heeds has to change
// how far it gets. Both keys have come without a new schema.
func TestReplayHeedsTheKeysOfAJournal(t *testing.T) {
	t.Parallel()
	released := releasedSnapshots(t)
	// Each pattern finds the key, and captures what stays without it.
	for key, c := range map[string]struct{ scenario, pattern string }{
		"held":     {"restored-backup", `(\{"pass":.*),"held":true`},
		"defaults": {"short-for-a-while", `"defaults":\{.*?\},("maxInFlight")`},
	} {
		t.Run(key, func(t *testing.T) {
			if len(released[c.scenario]) == 0 && !fixture.IsRecording() {
				t.Fatal("no release has recorded", c.scenario)
			}
			for release, s := range released[c.scenario] {
				whole := s.Journals[string(run)].Text
				without := withNewChecksums(regexp.MustCompile(c.pattern).ReplaceAllString(whole, "$1"))
				if with, lacking := linesReplayed(t, whole), linesReplayed(t, without); with <= lacking {
					t.Errorf("the replay of %s ignores %q: it takes %d lines with that key, and %d without", release, key, with, lacking)
				}
			}
		})
	}
}

func linesReplayed(t *testing.T, journal string) int {
	report, err := p.Replay(strings.NewReader(journal))
	fixture.Must(t, err)
	return report.Lines
}

// withNewChecksums mends an edited journal. The CRC-32C of a line covers its other keys, and continues from that of the line before.
func withNewChecksums(journal string) string {
	var mended strings.Builder
	var sum uint32
	for line := range strings.Lines(journal) {
		content := line[:strings.LastIndex(line, `,"crc":"`)]
		sum = crc32.Update(sum, crc32.MakeTable(crc32.Castagnoli), []byte(content+"}"))
		fmt.Fprintf(&mended, `%s,"crc":"%08x"}`+"\n", content, sum)
	}
	return mended.String()
}
