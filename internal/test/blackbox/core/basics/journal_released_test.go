package basics_test

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// After each pass, the journal of a release yields what its driver reported then.
func TestJournalsOfReleases(t *testing.T) {
	for _, commit := range []string{"cfb7741", "537c920"} {
		journal, err := os.ReadFile("../../../../../testdata/journals/" + commit + ".jsonl")
		require.NoError(t, err)
		reported, err := os.ReadFile("../../../../../testdata/journals/" + commit + ".billed")
		require.NoError(t, err)
		require.Equal(t, 50, bytes.Count(reported, []byte("\n")))
		for line := range strings.Lines(string(reported)) {
			number, want, _ := strings.Cut(line, ":")
			length, err := strconv.Atoi(number)
			require.NoError(t, err)
			billed, err := provisioning.BilledInJournal(bytes.NewReader(journal[:length]))
			require.NoError(t, err)
			got := ""
			for _, s := range billed {
				got += fmt.Sprintf(" %s/%s/%d,%s,%t", s.Key.Run, s.Key.Node, s.Key.Attempt, s.Lease, s.Unresolved)
			}
			require.Equal(t, want, got+"\n", "%s after %d bytes", commit, length)
		}
		_, err = provisioning.BilledInJournal(bytes.NewReader(journal[:bytes.LastIndex(journal, []byte(`{"end":`))]))
		require.ErrorIs(t, err, provisioning.ErrJournalTruncated)
	}
}

func TestJournalOfSchema1WithoutItsCreates(t *testing.T) {
	journal, err := os.ReadFile("../../../../../testdata/journal-of-an-earlier-version.jsonl")
	require.NoError(t, err)
	want, err := provisioning.BilledInJournal(bytes.NewReader(journal))
	require.NoError(t, err)
	got, err := provisioning.BilledInJournal(strings.NewReader(strings.ReplaceAll(string(journal), "R12", "R99")))
	require.ErrorIs(t, err, provisioning.ErrJournalCorrupt)
	require.Equal(t, want, got)
}
