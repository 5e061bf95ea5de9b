package logstore

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"pgregory.net/rapid"

	p "github.com/swactor/provisioning"
)

func keyOf(attempt int) p.ExternalKey {
	return p.ExternalKey{Run: "r", Node: "w-0", Attempt: p.NodeAttemptID(attempt)}
}

func open(t require.TestingT, dir string) (*Store, map[p.ExternalKey]string) {
	s, notes, err := Open(dir)
	require.NoError(t, err)
	return s, notes
}

func pathOf(dir string, attempt int) string {
	return filepath.Join(dir, keyOf(attempt).Token()+extension)
}

func textOf(s *Store, attempt int) string { return s.Read(keyOf(attempt), 0, 1<<30).Lines }

func TestAFileIsAppendedToAndOutlastsTheProcess(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	s, _ := open(t, dir)
	require.NoError(t, s.Append(keyOf(1), "one\n", true, "first"))
	before, err := os.Stat(pathOf(dir, 1))
	require.NoError(t, err)
	seen := s.Read(keyOf(1), 0, 100).End
	require.NoError(t, s.Append(keyOf(1), "two\nthree\n", true, "second"))
	after, err := os.Stat(pathOf(dir, 1))
	require.NoError(t, err)
	require.True(t, os.SameFile(before, after))
	require.Equal(t, os.FileMode(0o600), after.Mode())

	s, notes := open(t, dir)
	require.Equal(t, map[p.ExternalKey]string{keyOf(1): "second"}, notes)
	text := s.Read(keyOf(1), seen, 1)
	require.Equal(t, []any{"two\n", true}, []any{text.Lines, text.More})
}

func TestACrashBetweenTheTextAndTheHeaderRepeatsNothing(t *testing.T) {
	dir := t.TempDir()
	s, _ := open(t, dir)
	require.NoError(t, s.Append(keyOf(1), "one\n", true, "first"))
	stored, err := os.ReadFile(pathOf(dir, 1))
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(pathOf(dir, 1), append(stored, "two\nthr"...), 0o600))
	s, notes := open(t, dir)
	require.Equal(t, "first", notes[keyOf(1)])
	require.NoError(t, s.Append(keyOf(1), "two\n", true, "second"))
	require.Equal(t, "one\ntwo\n", textOf(s, 1))

	require.NoError(t, os.Truncate(pathOf(dir, 1), int64(len(stored))))
	require.NoError(t, os.WriteFile(pathOf(dir, 2), []byte("damaged"), 0o600))
	s, notes, err = Open(dir)
	require.ErrorContains(t, err, pathOf(dir, 2))
	require.Empty(t, notes[keyOf(1)], "a power cut has taken the text that the note belongs to")
	require.Equal(t, "one\n", textOf(s, 1))
}

func TestLinesWaitInMemoryForTheDisk(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "logs")
	s, _ := open(t, dir)
	require.NoError(t, os.WriteFile(dir, nil, 0o600))
	require.Error(t, s.Append(keyOf(1), "one\n", true, ""))
	require.Equal(t, "one\n", textOf(s, 1))
	require.NoError(t, os.Remove(dir))
	require.NoError(t, s.Append(keyOf(1), "two\n", true, ""))
	reopened, _ := open(t, dir)
	require.Equal(t, "one\ntwo\n", textOf(reopened, 1))

	require.NoError(t, os.RemoveAll(dir))
	require.Contains(t, textOf(s, 1), "cannot be read")
	require.ErrorIs(t, s.Append(keyOf(1), "three\n", true, ""), errFileGone)
	require.NoError(t, s.Append(keyOf(1), "four\n", true, ""))
	require.Equal(t, Gap(8)+"three\nfour\n", textOf(s, 1))
}

func TestTheOldestLogsGoFirst(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		s, _ := open(t, dir)
		s.limits.logs, s.limits.disk = 10, limit{100, 100}
		for attempt := 1; attempt <= 11; attempt++ {
			require.NoError(t, s.Append(keyOf(attempt), "line\n", true, ""))
			time.Sleep(time.Second)
		}
		require.NoFileExists(t, pathOf(dir, 2))
		require.Equal(t, "line\n", textOf(s, 3))
		time.Sleep(staleAfter)
		require.NoError(t, s.Append(keyOf(12), strings.Repeat("line\n", 14), true, ""))
		require.Equal(t, []p.ExternalKey{keyOf(12)}, s.Keys())
		require.Equal(t, strings.Repeat("line\n", 14), textOf(s, 12))
	})
}

func TestProp_AFloodStaysWithinTheLimitsAndSparesAQuietLog(t *testing.T) {
	verify.Slow(t)
	parent := t.TempDir()
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp(parent, "")
		require.NoError(t, err)
		s, _ := open(t, dir)
		s.limits.memory, s.limits.disk = limit{400, 1000}, limit{400, 1000}
		toFile, written := rapid.Bool().Draw(t, "to files"), make(map[int]string)
		require.NoError(t, s.Append(keyOf(0), "quiet\n", toFile, ""))
		for i, attempt := range rapid.SliceOfN(rapid.IntRange(1, 6), 10, 30).Draw(t, "attempts") {
			lines := strings.Repeat(fmt.Sprintln("line", i), rapid.IntRange(1, 70).Draw(t, "lines"))
			written[attempt] += lines
			require.NoError(t, s.Append(keyOf(attempt), lines, toFile, ""))
			total := len("quiet\n")
			for attempt, whole := range written {
				text := textOf(s, attempt)
				if gap, rest, _ := strings.Cut(text, "\n"); text != whole {
					require.Equal(t, Gap(int64(len(whole)-len(rest))), gap+"\n")
					require.True(t, rest != "" && strings.HasSuffix(whole, "\n"+rest))
					text = rest
				}
				require.LessOrEqual(t, len(text), 400)
				total += len(text)
			}
			require.LessOrEqual(t, total, 1000)
			require.EqualValues(t, total, s.inMemory+s.onDisk)
		}
		require.Equal(t, "quiet\n", textOf(s, 0))
	})
}
