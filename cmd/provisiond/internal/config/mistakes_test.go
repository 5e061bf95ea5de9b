package config

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

var update = flag.Bool("update", false, "rewrite the messages in testdata/mistakes.txt")

// Each case of the file is a configuration, followed by its messages, which begin with "p.yaml:".
func TestMistakes(t *testing.T) {
	const path, separator = "testdata/mistakes.txt", "\n=== "
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	cases := strings.Split(string(text), separator)
	for i, c := range cases[1:] {
		title, rest, _ := strings.Cut(c, "\n")
		file, _, _ := strings.Cut(rest, "p.yaml:")
		_, err := Parse([]byte(file), "p.yaml")
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, title)
		require.NotContains(t, err.Error(), "hunter2", title)
		cases[i+1] = fmt.Sprintf("%s\n%s%v\n", title, file, err)
	}
	got := strings.Join(cases, separator)
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(got), 0o644))
		return
	}
	require.Equal(t, string(text), got)
}

// Whatever happens to the words of a file, Parse returns a configuration that works, or faults with lines.
func TestProp_DamagedFile(t *testing.T) {
	text, err := os.ReadFile("../../examples/mixed.yaml")
	require.NoError(t, err)
	words := strings.SplitAfter(string(text), " ")
	others := slices.Concat(words, []string{"", "\n", "{}, ", "[], ", "null, ", "-1, ", `"", `, "{}\n", "0\n"})
	rapid.Check(t, func(t *rapid.T) {
		damaged := slices.Clone(words)
		for range rapid.IntRange(1, 3).Draw(t, "changes") {
			damaged[rapid.IntRange(0, len(words)-1).Draw(t, "at")] = rapid.SampledFrom(others).Draw(t, "word")
		}
		text := strings.Join(damaged, "")
		f, err := Parse([]byte(text), "p.yaml")
		if err != nil {
			refused, ok := errors.AsType[*Error](err)
			require.True(t, ok)
			for _, fault := range refused.Faults {
				require.True(t, fault.Line >= 1 && fault.Line <= strings.Count(text, "\n")+1, fault)
			}
			return
		}
		require.NoError(t, validate(f.Text))
		for _, g := range f.Groups {
			for _, name := range g.Providers() {
				require.Contains(t, f.Providers, name)
			}
			require.True(t, g.Jobs == nil || g.Jobs.System != nil)
		}
	})
}
