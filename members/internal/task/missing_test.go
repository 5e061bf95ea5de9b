package task

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestGapsStayShortAndForgetNoSlot(t *testing.T) {
	var all Gaps
	for index := range MaxCount {
		all = all.With(index, fmt.Sprint(index, strings.Repeat("x", 2*maxGapText)))
	}
	text, err := json.Marshal(all)
	require.NoError(t, err)
	require.Less(t, len(text), 10<<10)
	require.Contains(t, all.Describe("job"), "job-8 and 4991 more")
	for index := range MaxCount - 1 {
		all = all.With(index, "")
	}
	require.Equal(t, "job-4999 (see the log of the service)", all.Describe("job"))
}

func TestASilenceOutlastsARestartAndAnUpgrade(t *testing.T) {
	written, err := json.Marshal(Gaps{}.withSilence(0).With(1, "a link is left out"))
	require.NoError(t, err)
	const released = `[{"text":"its machine stopped reporting before it had delivered","slots":"AQ=="},{"text":"a link is left out","slots":"Ag=="}]`
	for _, text := range []string{string(written), released} {
		var read Gaps
		require.NoError(t, json.Unmarshal([]byte(text), &read))
		require.True(t, read.hasSilence(0), text)
		require.False(t, read.hasSilence(1), text)
		require.NotEmpty(t, read.Of(1))
	}
}
