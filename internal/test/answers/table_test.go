package answers

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// complete returns a table whose form for each entry is the entry itself.
func complete() Table[Entry] {
	table := Table[Entry]{Answers: map[Entry][]Answer[Entry]{}, NoneKnown: map[Entry]string{}}
	for entry := range meanings {
		table.Answers[entry] = From("a document", entry)
	}
	return table
}

func TestATableAccountsForEachEntryOnce(t *testing.T) {
	require.NoError(t, complete().validate())
	for _, c := range []struct {
		edit func(Table[Entry])
		want string
	}{
		{func(table Table[Entry]) { delete(table.Answers, Quota) }, "quota: give an answer"},
		{func(table Table[Entry]) { table.Answers[Quota] = From(Assumed, Quota) }, "quota: give an answer"},
		{func(table Table[Entry]) { table.Answers[Quota] = From("", Quota) }, "quota: an answer has no source"},
		{func(table Table[Entry]) { table.NoneKnown[Quota] = "it has no quotas" }, "remove it from NoneKnown"},
		{func(table Table[Entry]) { table.Answers["flood"] = From("a document", Quota) }, "flood: the list has no such entry"},
	} {
		table := complete()
		c.edit(table)
		require.ErrorContains(t, table.validate(), c.want)
	}
}

func TestCheckPlaysEachAnswerWithItsMeaning(t *testing.T) {
	table, played := complete(), map[Entry]Meaning{}
	Check(t, table, func(_ *testing.T, means Meaning, form Entry) { played[form] = means }, func(_ *testing.T, form Entry) { played[form] = Gone })
	require.Equal(t, meanings, played)
}

// A new provider must not get around the list by having no table at all.
func TestEveryProviderAnswersTheList(t *testing.T) {
	files, err := filepath.Glob("../../../contrib/*/provider.go")
	require.NoError(t, err)
	require.NotEmpty(t, files)
	for _, file := range files {
		test, err := os.ReadFile(filepath.Join(filepath.Dir(file), "answers_test.go"))
		require.NoError(t, err)
		require.True(t, strings.Contains(string(test), "answers.Check("), "the tests beside %s do not call answers.Check", file)
	}
}
