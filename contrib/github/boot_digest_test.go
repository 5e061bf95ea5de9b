package githubprovisioning

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The start script is part of the spec of a group, so an upgrade that changes it replaces all machines.
func TestTheStartScriptStaysTheSame(t *testing.T) {
	text, err := json.Marshal(Boot(""))
	require.NoError(t, err)
	assert.Equal(t, "ebe4c6df3060", fmt.Sprintf("%.6x", sha256.Sum256(text)))
}
