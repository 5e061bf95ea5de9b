package display

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheLabelOfAJobCannotMisleadATerminal(t *testing.T) {
	const label = "a\u202eb\u009bc\u007fd\u2066é"
	assert.Equal(t, "a b c d é", Printable(label))

	var out strings.Builder
	require.NoError(t, json.NewEncoder(EscapeJSON(&out)).Encode(label))
	assert.Equal(t, `"a\u202eb\u009bc\u007fd\u2066é"`+"\n", out.String())
}
