package bootlog

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// lineAfterRestart returns what a process shows that has only the file.
func lineAfterRestart(t *testing.T, path, output string) string {
	var digests Digests
	require.NoError(t, digests.Update(path, nil))
	log := New("")
	log.Recognize(&digests)
	return log.Line(output, nil)
}

func TestTheSecretsOfAnEarlierProcessAreBlanked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "digests")
	for _, token := range []string{"apple-7Hq2xKp9", "melon", "melon"} {
		require.NoError(t, new(Digests).Update(path, map[string]string{
			"TOKEN": token, "URL": "postgres://app:correct-horse@db", "KEY": "first line\r\nsecond line\n", "FLAG": "on"}))
	}
	for output, want := range map[string]string{
		"mysql -papple-7Hq2xKp9, or melon": "mysql -p[$TOKEN], or [$TOKEN]",
		"apple-\x1b[1m7Hq2xKp9":            "[$TOKEN]",
		"apple-7Hq2xKp9 or apple-7Hq2xK":   "[$TOKEN] or [$TOKEN]",
		"bad password correct-horse":       "bad password [$URL]",
		"second line":                      "[$KEY]",
		"postgres is on a lemon":           "postgres is on a lemon",
	} {
		assert.Equal(t, want, lineAfterRestart(t, path, output))
	}
	all, err := readDigests(path)
	require.NoError(t, err)
	assert.Len(t, all, 6, "each part is stored once")
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.NotRegexp(t, "apple|melon|horse", string(text))
}

func TestTheFormatOfDigests(t *testing.T) {
	path := filepath.Join(t.TempDir(), "digests")
	const stored = `[{"name":"TOKEN","length":5,"sum":27,"salt":"SALT","sha256":"bXuoY0QMapRHPdwQUq8vs9Ex/4AiFl79dtGMTOUCDh4="}]`
	require.NoError(t, os.WriteFile(path, []byte(stored), 0o600))
	assert.Equal(t, "a [$TOKEN]", lineAfterRestart(t, path, "a melon"))

	for _, text := range []string{"", stored[:20], `[{"length":-1}]`} {
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		assert.ErrorContains(t, new(Digests).Update(path, nil), "is damaged")
	}
}
