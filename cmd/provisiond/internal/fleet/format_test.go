package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// An earlier release parses each memo below the prefix, and knows no later version than this one does.
func TestTheFirstStartLeavesAFileThatEarlierReleasesRefuse(t *testing.T) {
	takeOver(t, "version-1", func(r *rehearsal) {
		refusals := func() (all string) {
			for _, memo := range r.Memos("provisiond/file/") {
				text, err := unpack(memo)
				require.NoError(r.t, err)
				if _, err := config.ParseStored(text, "p.yaml"); err != nil {
					all += err.Error()
				}
			}
			return all
		}
		require.Empty(r.t, refusals())
		for range 2 {
			r.reload()
			assert.Contains(r.t, refusals(), "upgrade provisiond")
		}
	})
}

func TestALaterFormatIsRefused(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		later, err := pack([]byte("version: 5\n"))
		require.NoError(r.t, err)
		require.NoError(r.t, r.SetMemos(r.t.Context(), provisioning.Record{Key: formatMemo, Value: later}))
		_, err = pastOf(r.Controller, r.last.File)
		assert.ErrorIs(r.t, err, provisioning.ErrStoreVersion)
	})
}
