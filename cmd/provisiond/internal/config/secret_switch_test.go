package config

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestASwitchIsNoSecret(t *testing.T) {
	assert.False(t, looksSecret("USE_AUTH_TOKEN", "True"))
	assert.True(t, looksSecret("USE_AUTH_TOKEN", "hf_abc"))
}
