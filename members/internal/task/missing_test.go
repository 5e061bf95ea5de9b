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
