package gitea_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/agents/gitea"
)

// The start script is part of the spec of a group, so an upgrade that changes it replaces all machines.
func TestTheStartScriptStaysTheSame(t *testing.T) {
	text, err := json.Marshal(gitea.Boot())
	require.NoError(t, err)
	assert.Equal(t, "bf327317f2af", fmt.Sprintf("%.6x", sha256.Sum256(text)))
}
