//go:build unix

package outputs_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/supervise/outputs"
)

func TestAnAbsoluteLinkThatStaysInsideBecomesRelative(t *testing.T) {
	d, dir := newShare(t)
	leftOut := deliver(t, d, "a/w=1", "a/best -> /h/.swactor-outputs/a/w", "all -> /h/.swactor-outputs", "key -> /h/.swactor-outputs/../header")
	assert.Equal(t, []string{`"key": the link could lead outside the directory`}, leftOut)
	assert.Equal(t, []string{"a/", "a/best -> ../a/w", "a/w=1", "all -> ."}, list(t, dir))
}

func TestCollectedFilesJoinTheOutputs(t *testing.T) {
	d, dir := newShare(t)
	d.Collection = &outputs.Collection{Patterns: []string{"r", "r/*", "log", "input"}, WorkDir: "/w",
		Shipped: map[string]string{"input": fmt.Sprintf("%x", sha256.Sum256([]byte("same")))}}
	leftOut, err := receive(d, slices.Concat(pack(t, "log=1", "best -> /w/r/a", "other -> /w/private"), make([]byte, 9000),
		pack(t, "r/a=2", "r/b -> ../big"), pack(t, "r/a=2", "r/b/c=3", "log=4", "input=same", "r/copy => input")))
	require.NoError(t, err)
	assert.Equal(t, []string{"best -> r/a", "log=1", "r/", "r/a=2", "r/b/", "r/b/c=3", "r/copy=same"}, list(t, dir))
	assert.Regexp(t, `^\["log": another entry .* "other": the link could`, fmt.Sprint(leftOut))
	gaps, err := outputs.Gaps(d)
	require.NoError(t, err)
	assert.Equal(t, []string{`"input": no new or changed file matches it`}, gaps)
}

func TestACollectionArrivesWholeAndWithinTheLimit(t *testing.T) {
	d, dir := newShare(t)
	d.Collection, d.Limit = &outputs.Collection{Patterns: []string{"*"}}, 40<<10
	cut := io.MultiReader(bytes.NewReader(pack(t, "a=1")), iotest.ErrReader(io.ErrUnexpectedEOF))
	_, err := outputs.Receive(httptest.NewRecorder(), httptest.NewRequest("POST", "/", cut), d)
	assert.ErrorIs(t, err, outputs.ErrCut, "between two archives")
	for _, collected := range [][]string{{"b=1", "c=1"}, {"b -> a", "c -> a"}, {"b=1", "b=1", "b=1", "b=1"}} {
		_, err = receive(d, append(pack(t, "a=1"), pack(t, collected...)...))
		assert.ErrorIs(t, err, outputs.ErrTooLarge, collected)
	}
	assert.NoDirExists(t, dir)
}

func TestLeftoversAreDeliveredAndNamed(t *testing.T) {
	d, dir := newShare(t)
	d.Collection = &outputs.Collection{Patterns: []string{"r"}}
	_, err := receive(d, append(pack(t, "log=1"), pack(t, "r/1=", "r/2=", "r/3=", "r/4=", "r/5=", "r/6=", "r/7=", "r/l -> 1")...))
	require.NoError(t, err)
	leftovers := func(reusedAt time.Time) string {
		d.Collection.ReusedAt = reusedAt
		text, err := outputs.Leftovers(d)
		require.NoError(t, err)
		return text
	}
	written := time.Unix(1e9, 0) // see pack
	assert.Empty(t, leftovers(time.Time{}), "the first run of a machine may unpack old files")
	assert.Empty(t, leftovers(written), "they were written in the first second of the run")
	require.NoError(t, os.Chtimes(filepath.Join(dir, "r/2"), time.Time{}, written.Add(time.Hour)))
	assert.Regexp(t, `^"r/1", "r/3", "r/4", "r/5", "r/6" and 1 more: what has arrived is older than this run`, leftovers(written.Add(time.Second)))
	assert.FileExists(t, filepath.Join(dir, "r/1"))
}

func TestCheckPattern(t *testing.T) {
	for _, pattern := range []string{".", "./results/", "runs/*/e?.pt", "my results"} {
		assert.NoError(t, outputs.CheckPattern(pattern), pattern)
	}
	for _, pattern := range []string{"", "/tmp", "a/../..", "~/a", "**/*.pt", "*.{pt,bin}", "[!a]", "$HOME", "!a"} {
		assert.Error(t, outputs.CheckPattern(pattern), pattern)
	}
}
