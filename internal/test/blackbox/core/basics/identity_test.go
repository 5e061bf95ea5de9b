package basics_test

import (
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/swactor/provisioning"
)

var (
	tokenPattern = regexp.MustCompile(`^[a-z][a-z2-7]{26}$`)
	// RFC 1035 section 2.3.1, without its limit of 63 and without "--".
	namePattern = regexp.MustCompile(`^[a-z][a-z0-9]*(-[a-z0-9]+)*$`)
	// RFC 9562: version 8, variant 10.
	uuidPattern = regexp.MustCompile(`^[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$`)
	// The values that Kubernetes, GCE and Hetzner all take.
	labelPattern = regexp.MustCompile(`^[a-z0-9]([-a-z0-9_]{0,61}[a-z0-9])?$`)
)

func TestOperationIDString(t *testing.T) {
	require.Equal(t, "0/0", provisioning.OperationID{}.String())
	require.Equal(t, "18446744073709551615/7", provisioning.OperationID{Attempt: math.MaxUint64, Sequence: 7}.String())
}

// The readable parts of two names may be equal, but the tokens differ.
func TestKeysOfTwoRunsDiffer(t *testing.T) {
	a := provisioning.ExternalKey{Run: "A", Node: provisioning.NewLogicalNodeID("w-w", 0), Attempt: 1}
	b := provisioning.ExternalKey{Run: "A-w", Node: provisioning.NewLogicalNodeID("w", 0), Attempt: 1}
	require.Equal(t, string(a.Run)+"-"+string(a.Node), string(b.Run)+"-"+string(b.Node), "the case is only hard while these agree")

	require.NotEqual(t, a.Token(), b.Token())
	require.NotEqual(t, a.UUID(), b.UUID())
	require.NotEqual(t, a.Name(63), b.Name(63))
	require.NotEqual(t, a.TokenFor("disk"), b.TokenFor("disk"))
	require.NotEqual(t, provisioning.RunToken(a.Run), provisioning.RunToken(b.Run))
	for label, value := range a.Labels("") {
		if label != "attempt" {
			require.NotEqual(t, value, b.Labels("")[label], label)
		}
	}
}

func TestKeysFitProviderLimits(t *testing.T) {
	ids := map[int]string{60: strings.Repeat("0123456789ab-EFGHI.k", 3), 253: strings.Repeat("Ab-", 84) + "c"}
	seen := make(map[string]provisioning.ExternalKey)
	unique := func(kind, text string, key provisioning.ExternalKey) {
		other, twice := seen[kind+text]
		require.False(t, twice, "%s %q of %v is also that of %v", kind, text, key, other)
		seen[kind+text] = key
	}
	for _, length := range []int{60, 253} {
		require.Len(t, ids[length], length)
		for index := range 12 {
			for attempt := range provisioning.NodeAttemptID(3) {
				key := provisioning.ExternalKey{Run: provisioning.RunID(ids[length]), Node: provisioning.NewLogicalNodeID(provisioning.NodeGroupID(ids[length]), index), Attempt: attempt + 1}
				require.Regexp(t, tokenPattern, key.Token())
				require.Equal(t, key.Token(), key.Token())
				unique("token", key.Token(), key)
				require.Regexp(t, uuidPattern, key.UUID())
				unique("uuid", key.UUID(), key)
				for _, limit := range []int{provisioning.MinNameLength, 32, 63} {
					name := key.Name(limit)
					require.LessOrEqual(t, len(name), limit)
					require.Regexp(t, namePattern, name)
					require.Equal(t, name, key.Name(limit))
					unique(fmt.Sprint("name", limit), name, key)
				}
				labels := key.Labels("swactor-")
				require.ElementsMatch(t, []string{"swactor-run", "swactor-token", "swactor-name", "swactor-attempt"}, slices.Collect(maps.Keys(labels)))
				for label, value := range labels {
					require.Regexp(t, labelPattern, value, label)
				}
				require.Equal(t, key.Token(), labels["swactor-token"])
				require.Equal(t, key.Name(63), labels["swactor-name"])
				require.Equal(t, provisioning.RunToken(key.Run), labels["swactor-run"])
				require.Equal(t, fmt.Sprint(attempt+1), labels["swactor-attempt"])
			}
		}
	}
}

func TestNameAtItsLimits(t *testing.T) {
	key := provisioning.ExternalKey{Run: "run", Node: "w-10", Attempt: 3}
	for _, limit := range []int{math.MinInt, -1, 0, 1, provisioning.MinNameLength - 1} {
		require.Empty(t, key.Name(limit), "%d", limit)
	}
	token := key.Token()
	for limit, want := range map[int]string{
		27: token, 28: token, // no room for a word and its hyphen
		29: "r-" + token, 31: "run-" + token,
		32: "run-" + token, // "run-" would end in a second hyphen
		33: "run-w-" + token, 36: "run-w-10-" + token, 37: "run-w-10-" + token,
		38: "run-w-10-3-" + token, 63: "run-w-10-3-" + token, math.MaxInt: "run-w-10-3-" + token,
	} {
		require.Equal(t, want, key.Name(limit), "%d", limit)
	}
}

func TestNameOfOddText(t *testing.T) {
	for _, c := range []struct{ run, node, words string }{
		{"", "", "n1"},
		{"9", "w-0", "n9-w-0-1"},
		{"--Run__X--", "..W..-0", "run-x-w-0-1"},
		{"größe", "ノード-3", "gr-e-3-1"}, // one hyphen for each run of other bytes
		{"a\x00b", "\xff-0", "a-b-0-1"},
	} {
		key := provisioning.ExternalKey{Run: provisioning.RunID(c.run), Node: provisioning.LogicalNodeID(c.node), Attempt: 1}
		require.Equal(t, c.words+"-"+key.Token(), key.Name(63))
	}
}

func TestTokensOfSideResources(t *testing.T) {
	key := provisioning.ExternalKey{Run: "run", Node: "w-0", Attempt: 1}
	tokens := []string{key.Token(), provisioning.RunToken(key.Run), provisioning.RunToken(""), key.TokenFor(""), key.TokenFor("key"),
		key.TokenFor("run"), key.TokenFor("disk"), key.TokenFor("disk2"), provisioning.ExternalKey{Run: "run"}.Token()}
	for _, token := range tokens {
		require.Regexp(t, tokenPattern, token)
		require.Len(t, token, provisioning.TokenLength)
	}
	slices.Sort(tokens)
	require.Len(t, slices.Compact(tokens), 9, "each is its own")
}

func TestLabelsBelongToTheCaller(t *testing.T) {
	key := provisioning.ExternalKey{Run: "run", Node: "w-0", Attempt: 1}
	labels := key.Labels("p.")
	clear(labels)
	require.Len(t, key.Labels("p."), 4)
}

// drawKeyText draws texts that are ambiguous when they are concatenated.
func drawKeyText(t *rapid.T, label string) string {
	return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"a", "-", "A", "0", "1", "\x00", "ä"}), 0, 4).Draw(t, label), "")
}

func drawKey(t *rapid.T, label string) provisioning.ExternalKey {
	return provisioning.ExternalKey{
		Run:     provisioning.RunID(drawKeyText(t, label+" run")),
		Node:    provisioning.LogicalNodeID(drawKeyText(t, label+" node")),
		Attempt: provisioning.NodeAttemptID(rapid.OneOf(rapid.Uint64Range(0, 2), rapid.Uint64()).Draw(t, label+" attempt")),
	}
}

func TestProp_KeysInjective(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		a, b := drawKey(t, "a"), drawKey(t, "b")
		if rapid.Bool().Draw(t, "same") {
			b = a
		}
		purposeA, purposeB := drawKeyText(t, "purpose a"), drawKeyText(t, "purpose b")
		require.Equal(t, a == b, a.Token() == b.Token())
		require.Equal(t, a == b, a.UUID() == b.UUID())
		for _, limit := range []int{provisioning.MinNameLength, 32, 63, 1000} {
			require.Equal(t, a == b, a.Name(limit) == b.Name(limit))
		}
		require.Equal(t, a.Run == b.Run, provisioning.RunToken(a.Run) == provisioning.RunToken(b.Run))
		require.Equal(t, a == b && purposeA == purposeB, a.TokenFor(purposeA) == b.TokenFor(purposeB))
		require.NotEqual(t, a.Token(), b.TokenFor(purposeB))
		require.NotEqual(t, a.Token(), provisioning.RunToken(b.Run))
	})
}

// A label tells its key to the run that made it, and to no other.
func TestProp_LabelsComeApart(t *testing.T) {
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 12}
	require.Equal(t, "k2o5epvxkmy5j7jvaqvqdximicg-12-w-0", key.Label())
	require.Regexp(t, labelPattern, key.Label())
	rapid.Check(t, func(t *rapid.T) {
		key := provisioning.ExternalKey{Run: provisioning.RunID(rapid.String().Draw(t, "run")), Node: provisioning.LogicalNodeID(rapid.StringN(1, -1, -1).Draw(t, "node")),
			Attempt: provisioning.NodeAttemptID(rapid.Uint64().Draw(t, "attempt"))}
		parsed, ok := key.Run.ParseLabel(key.Label())
		require.True(t, ok)
		require.Equal(t, key, parsed)
		_, ok = (key.Run + "-2").ParseLabel(key.Label())
		require.False(t, ok)
	})
	token := provisioning.RunToken("r")
	for _, text := range []string{"", token, token + "-", token + "-1", token + "-1-", token + "-01-w-0", token + "-+1-w-0", token + "-x-w-0", token + "1-w-0"} {
		_, ok := provisioning.RunID("r").ParseLabel(text)
		require.False(t, ok, text)
	}
}

func TestNameKeepsLettersAndDigits(t *testing.T) {
	const letters = "abcdefghijklmnopqrstuvwxyz"
	key := provisioning.ExternalKey{Run: provisioning.RunID(strings.ToUpper(letters)), Node: letters + "-0123456789", Attempt: 1}
	require.Equal(t, letters+"-"+letters+"-0123456789-1-"+key.Token(), key.Name(200))
}
