package bootlog

import (
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"pgregory.net/rapid"
)

func shown(text string, secrets map[string]string) string {
	log := New("")
	log.Hide(secrets)
	log.Take(text, int64(len(text)))
	return log.Text()
}

func TestWhatIsShown(t *testing.T) {
	secrets := map[string]string{"TOKEN": "0123456789abcdefghij", "PIN": "4711", "ON": "1", "KEY": "first line of the key\r\nsecond line of the key\n"}
	for text, want := range map[string]string{
		"\x1b[1;31mfatal\x1b[0m:\tno\r\n":     "fatal: no\n",
		"a\x00\x07\u009b\u202e\u2028b \xff ü": "ab \ufffd ü",
		"bad token 0123456789abcdefghij.":     "bad token [$TOKEN].",
		"89abcdefghij was cut":                "[$TOKEN] was cut",
		"0123456789\x1b[0mabcdefghij":         "[$TOKEN]",
		"pin=4711, exit 1":                    "pin=[$PIN], exit 1",
		"cannot parse 'second line of the'":   "cannot parse '[$KEY]'",
	} {
		require.Equal(t, want, shown(text, secrets), "%q", text)
	}
}

func TestProp_TheTextIsPlainShortAndWithoutSecrets(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		secret := rapid.StringMatching(`[a-z0-9]{4,40}`).Draw(t, "secret")
		noise := string(rapid.SliceOf(rapid.Byte()).Draw(t, "noise"))
		text := shown(strings.Repeat(noise+"\n"+secret, rapid.IntRange(1, 200).Draw(t, "times")), map[string]string{"A_LONG_NAME": secret})
		require.True(t, strings.HasSuffix(text, "[$A_LONG_NAME]"), "%q", text)
		require.NotContains(t, text, secret)
		require.LessOrEqual(t, len(text), MaxSize)
		require.True(t, utf8.ValidString(text))
		require.False(t, strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && unicode.IsControl(r) }))
	})
}

// A shim makes its node ready before the scaler has heard of it, and then starts the agent.
func TestTheScalerDecidesWhenABootIsOver(t *testing.T) {
	log := New("")
	log.Ready()
	require.False(t, log.Lacks(5))
	log.Supervise(false, false)
	log.Ready()
	require.True(t, log.Lacks(5))
	log.Take("hello", 5)
	require.False(t, log.Lacks(5))
	require.Equal(t, "hello", log.Text())
	log.Supervise(true, false)
	log.Take("hello, job", 10)
	require.Empty(t, log.Text())
}

// The run has passed to another process and back, and that process has enrolled the agent.
func TestALogWithUnknownSecretsIsGivenUp(t *testing.T) {
	log := New("")
	log.Supervise(false, true)
	require.False(t, log.Lacks(5))
	log.Hide(map[string]string{"TOKEN": "known here"})
	log.Supervise(false, true)
	require.True(t, log.Lacks(5))
}
