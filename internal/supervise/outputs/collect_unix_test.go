//go:build unix

package outputs_test

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"net/http/httptest"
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
	assert.Equal(t, []string{`"key": the link could lead out of what is delivered`}, leftOut)
	assert.Equal(t, []string{"a/", "a/best -> ../a/w", "a/w=1", "all -> ."}, list(t, dir))
}

func TestCollectedFilesJoinTheOutputs(t *testing.T) {
	d, dir := newShare(t)
	d.Collection = &outputs.Collection{Patterns: []string{"r", "r/*", "log", "input"}, WorkDir: "/w",
		Shipped: map[string]string{"input": fmt.Sprintf("%x", sha256.Sum256([]byte("same")))}}
	receipt, err := receive(d, slices.Concat(pack(t, "log=1", "best -> /w/r/a", "other -> /w/private"), make([]byte, 9000),
		pack(t, "r/a=2", "r/b -> ../big"), pack(t, "r/a=2", "r/b/c=3", "log=4", "input=same", "r/copy => input")))
	require.NoError(t, err)
	assert.Equal(t, []string{"best -> r/a", "log=1", "r/", "r/a=2", "r/b/", "r/b/c=3", "r/copy=same"}, list(t, dir))
	assert.Regexp(t, `^\["log": another entry .* "other": the link could`, fmt.Sprint(receipt.LeftOut))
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

func TestAFileTakesThePlaceOfItsLink(t *testing.T) {
	d, dir := newShare(t)
	receipt, err := receive(d, slices.Concat(pack(t, "./a/best -> /disk/w", "./last -> ../other/w"),
		pack(t, ".swactor-outputs/./a/best=1", ".swactor-outputs/./last => .swactor-outputs/./a/best")))
	require.NoError(t, err)
	assert.Zero(t, receipt)
	assert.Equal(t, []string{"a/", "a/best=1", "last=1"}, list(t, dir))
}

func TestOnlyWhatMayBeDataIsALoss(t *testing.T) {
	for collected, isLoss := range map[string]bool{
		"r/l -> /disk/ckpt": true, "r/l -> ../ckpt": true, "log=2": true, "r/../../up=1": true,
		"r/l -> deleted": false, "r/l -> ../log": false, "log=1": false, "r/pipe": false,
	} {
		d, _ := newShare(t)
		d.Collection = &outputs.Collection{Patterns: []string{"r", "log"}, WorkDir: "/w"}
		receipt, err := receive(d, append(pack(t, "log=1"), pack(t, "r/", collected)...))
		require.NoError(t, err)
		assert.Equal(t, isLoss, receipt.HasLoss, collected)
	}
}

func TestOnlyCertainLeftoversAreLeftOut(t *testing.T) {
	written := time.Unix(1e9, 0) // see pack
	collect := func(reusedAt time.Time) (leftovers, files []string) {
		d, dir := newShare(t)
		d.Collection = &outputs.Collection{Patterns: []string{"*"}, ReusedAt: reusedAt, HasChangeTimes: true}
		const changeTimes = "1000000000 ./old\n1000000000 ./log\n1000000001 ./copied\n1000000001 ./linked\n\n"
		receipt, err := receive(d, slices.Concat([]byte(changeTimes), pack(t, "log=1"), pack(t, "old=2", "linked => old", "copied=3", "unlisted=4")))
		require.NoError(t, err)
		assert.False(t, receipt.HasLoss)
		return receipt.Leftovers, list(t, dir)
	}
	for _, reusedAt := range []time.Time{{}, written} {
		leftovers, files := collect(reusedAt)
		assert.Empty(t, leftovers)
		assert.Len(t, files, 5)
	}
	leftovers, files := collect(written.Add(time.Second))
	assert.Regexp(t, `^\["old": left out, .* "unlisted": what has arrived is older than this run`, fmt.Sprint(leftovers))
	assert.Equal(t, []string{"copied=3", "linked=2", "log=1", "unlisted=4"}, files)
}

func TestCheckPattern(t *testing.T) {
	for _, pattern := range []string{".", "./results/", "runs/*/e?.pt", "my results"} {
		assert.NoError(t, outputs.CheckPattern(pattern), pattern)
	}
	for _, pattern := range []string{"", "/tmp", "a/../..", "~/a", "**/*.pt", "*.{pt,bin}", "[!a]", "$HOME", "!a"} {
		assert.Error(t, outputs.CheckPattern(pattern), pattern)
	}
}
