package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

func TestALogThatIsFetchedAgainIsPrintedOnce(t *testing.T) {
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	for again, want := range map[string]string{
		"1\n2\n12\n3\n":                     "3\n",
		"[2 bytes are left out]\n12\n3\n":   "3\n",
		"[99 bytes are left out]\n112\n9\n": "[99 bytes are left out]\n112\n9\n",
	} {
		var out strings.Builder
		p := newLogPrinter(&out, "w-0")
		require.NoError(t, p.print([]phonehome.Log{{Key: key, Began: time.Unix(1, 0), Text: "1\n2\n12\n"}}))
		require.NoError(t, p.print([]phonehome.Log{{Key: key, Began: time.Unix(2, 0), Text: again}}))
		require.NoError(t, p.print([]phonehome.Log{{Key: key, Began: time.Unix(2, 0), Text: "12\n"}}))
		require.Equal(t, "1\n2\n12\n"+want+"12\n", out.String())
	}
}

func TestTheLinesOfAGroupNameTheirSlotAndCommandNoTerminal(t *testing.T) {
	var out strings.Builder
	p := newLogPrinter(&out, "w")
	require.NoError(t, p.print([]phonehome.Log{
		{Key: provisioning.ExternalKey{Node: "w-0", Attempt: 1}, Text: "a\tb\n\n"},
		{Key: provisioning.ExternalKey{Node: "w-1", Attempt: 2}, Text: "c\x1b\u202e\rd\n"},
		{Key: provisioning.ExternalKey{Node: "w-0", Attempt: 3}, Text: "e\n"},
	}))
	require.Equal(t, "w-0 | a\tb\nw-0 | \nw-1 | c   d\n==> w-0, attempt 3 <==\nw-0 | e\n", out.String())
}
