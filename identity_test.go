package provisioning

import (
	"cmp"
	"encoding/hex"
	"encoding/json"
	"flag"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// Regenerate the vectors only for a change that may lose the machines of
// running clusters.
var updateGolden = flag.Bool("update", false, "rewrite the golden files in testdata")

var (
	// RFC 1035 section 2.3.1, without its limit of 63 and without "--".
	namePattern = regexp.MustCompile(`^[a-z][a-z0-9]*(-[a-z0-9]+)*$`)
	// The values that Kubernetes, GCE and Hetzner all take.
	labelPattern = regexp.MustCompile(`^[a-z0-9]([-a-z0-9_]{0,61}[a-z0-9])?$`)
)

func TestSlotNamesAndOrder(t *testing.T) {
	require.Equal(t, LogicalNodeID("w-0"), NewLogicalNodeID("w", 0))
	require.Equal(t, LogicalNodeID("w-w-10"), NewLogicalNodeID("w-w", 10))

	type slot struct {
		group NodeGroupID
		index int
	}
	ordered := []slot{{"", 0}, {"a", 0}, {"a", 9}, {"a", 10}, {"a", 100}, {"a-1", 0}, {"b", 2}, {"b", 11}}
	for i, a := range ordered {
		for j, b := range ordered {
			require.Equal(t, cmp.Compare(i, j), compareSlots(a.group, a.index, b.group, b.index), "%v against %v", a, b)
		}
	}
}

// keyVector is a fixed key with all its text forms.
type keyVector struct {
	Key      ExternalKey       `json:"key"`
	Token    string            `json:"token"`
	DiskFor  string            `json:"tokenForDisk"`
	UUID     string            `json:"uuid"`
	Name63   string            `json:"name63"`
	Name32   string            `json:"name32"`
	Labels   map[string]string `json:"labels"`
	RunToken string            `json:"runToken"`
}

func vectorOf(key ExternalKey) keyVector {
	return keyVector{
		Key: key, Token: key.Token(), DiskFor: key.TokenFor("disk"), UUID: key.UUID(),
		Name63: key.Name(63), Name32: key.Name(32), Labels: key.Labels("swactor-"), RunToken: RunToken(key.Run),
	}
}

// The text forms are stable. A change that breaks this test makes running
// clusters lose their machines at the next upgrade.
func TestKeysGolden(t *testing.T) {
	keys := []ExternalKey{
		{},
		{Run: "r", Node: "w-0", Attempt: 1},
		{Run: "r", Node: "w-0", Attempt: 2},
		{Run: "r", Node: "w-1", Attempt: 1},
		{Run: "A", Node: "w-w-0", Attempt: 1},
		{Run: "A-w", Node: "w-0", Attempt: 1},
		{Run: "2026-11-30T10:00", Node: "GPU_Workers.eu-12", Attempt: 4096},
		{Run: "größe", Node: "ノード-3", Attempt: 7},
		{Run: RunID(strings.Repeat("r", MaxIDLength)), Node: LogicalNodeID(strings.Repeat("w", MaxIDLength) + "-1048575"), Attempt: math.MaxUint64},
	}
	path := filepath.Join("testdata", "keys.json")
	if *updateGolden {
		vectors := make([]keyVector, len(keys))
		for i, key := range keys {
			vectors[i] = vectorOf(key)
		}
		text, err := json.MarshalIndent(vectors, "", "  ")
		require.NoError(t, err)
		require.NoError(t, os.MkdirAll("testdata", 0o777))
		require.NoError(t, os.WriteFile(path, append(text, '\n'), 0o666))
	}
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	var pinned []keyVector
	require.NoError(t, json.Unmarshal(text, &pinned))
	require.Len(t, pinned, len(keys))
	for i, want := range pinned {
		require.Equal(t, keys[i], want.Key)
		require.Equal(t, want, vectorOf(want.Key))
	}
}

// Token and UUID encode the same hash, so a resource that is stored under one
// can be found by the other.
func TestUUIDIsTheHashOfTheToken(t *testing.T) {
	key := ExternalKey{Run: "run", Node: "w-0", Attempt: 1}
	fromUUID, err := hex.DecodeString(strings.ReplaceAll(key.UUID(), "-", ""))
	require.NoError(t, err)
	fromToken, err := tokenEncoding.DecodeString(strings.ToUpper(key.Token()[1:] + "aaaaaa")) // to whole groups of 8
	require.NoError(t, err)
	fromToken[6] = fromToken[6]&0x0f | 0x80
	fromToken[8] = fromToken[8]&0x3f | 0x80
	require.Equal(t, fromUUID, fromToken[:16])
}

func TestProp_SlotNamesInjective(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		group := rapid.Custom(func(t *rapid.T) string {
			return strings.Join(rapid.SliceOfN(rapid.SampledFrom([]string{"w", "-", "0", "1"}), 1, 5).Draw(t, "parts"), "")
		})
		a, b := NodeGroupID(group.Draw(t, "a")), NodeGroupID(group.Draw(t, "b"))
		i, j := rapid.IntRange(0, 111).Draw(t, "i"), rapid.IntRange(0, 111).Draw(t, "j")
		require.Equal(t, a == b && i == j, NewLogicalNodeID(a, i) == NewLogicalNodeID(b, j))
		require.Equal(t, a == b && i == j, compareSlots(a, i, b, j) == 0)
		require.Equal(t, compareSlots(a, i, b, j), -compareSlots(b, j, a, i))
	})
}

// checkName checks the properties that Name documents, for any key and limit.
func checkName(t require.TestingT, key ExternalKey, limit int) {
	name := key.Name(limit)
	if limit < MinNameLength {
		require.Empty(t, name)
		return
	}
	require.LessOrEqual(t, len(name), limit)
	require.Regexp(t, namePattern, name)
	require.True(t, strings.HasSuffix(name, key.Token()), "%q lost its token", name)
	words := strings.TrimSuffix(strings.TrimSuffix(name, key.Token()), "-")
	require.True(t, strings.HasPrefix(key.Name(math.MaxInt), words), "%q is no cut of the whole name", name)
}

// split is the inverse of NewLogicalNodeID and rejects all other names.
func TestProp_SlotNamesComeApart(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		group := NodeGroupID(rapid.OneOf(rapid.StringMatching(`[a-z0-9-]{0,8}`), rapid.String()).Draw(t, "group"))
		index := rapid.OneOf(rapid.IntRange(0, 20), rapid.IntRange(0, maxIndex-1)).Draw(t, "index")
		gotGroup, gotIndex, ok := NewLogicalNodeID(group, index).split()
		require.True(t, ok)
		require.Equal(t, group, gotGroup)
		require.Equal(t, index, gotIndex)

		id := LogicalNodeID(rapid.OneOf(rapid.StringMatching(`[a-z0-9-]{0,4}-[-+_ 0-9]{0,9}`), rapid.String()).Draw(t, "id"))
		if group, index, ok := id.split(); ok {
			require.Equal(t, id, NewLogicalNodeID(group, index))
			require.Less(t, index, maxIndex)
		}
	})
}

func TestNamesThatAreNone(t *testing.T) {
	for _, id := range []LogicalNodeID{"", "w", "7", "-", "w-", "w-x", "w-00", "w-07", "w-+7", "w- 7", "w-7 ", "w-1_0", "w-16777216",
		"w-99999999", "w-100000000", "w-18446744073709551616", "w-/", "w-:", "w-1/", "w-１"} {
		_, _, ok := id.split()
		require.False(t, ok, "%q", id)
	}
	group, index, ok := LogicalNodeID("w-16777215").split()
	require.True(t, ok)
	require.Equal(t, NodeGroupID("w"), group)
	require.Equal(t, maxIndex-1, index)
	group, index, ok = LogicalNodeID("-0").split()
	require.True(t, ok)
	require.Empty(t, group)
	require.Zero(t, index)
}

func TestProp_NameIsAnRFC1035Label(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		key := ExternalKey{
			Run:     RunID(rapid.String().Draw(t, "run")),
			Node:    LogicalNodeID(rapid.SliceOf(rapid.Byte()).Draw(t, "node")),
			Attempt: NodeAttemptID(rapid.Uint64().Draw(t, "attempt")),
		}
		checkName(t, key, rapid.IntRange(0, 80).Draw(t, "limit"))
	})
}

func FuzzName(f *testing.F) {
	f.Add("run", "w-0", uint64(1), 63)
	f.Add("9--", "-\xff-", uint64(0), 28)
	f.Add("", "", uint64(math.MaxUint64), 27)
	f.Add(strings.Repeat("Run_", 60), "w-10", uint64(3), 0)
	f.Fuzz(func(t *testing.T, run, node string, attempt uint64, limit int) {
		key := ExternalKey{Run: RunID(run), Node: LogicalNodeID(node), Attempt: NodeAttemptID(attempt)}
		checkName(t, key, limit)
		for _, value := range key.Labels("") {
			require.Regexp(t, labelPattern, value)
		}
	})
}
