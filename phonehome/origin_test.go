package phonehome_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/seam"
	"github.com/swactor/provisioning/phonehome"
)

// Stores have the name, so another one would hold every service after an upgrade. The URL is that of "home.via: ssh", which is
// the same for each tunnel.
func TestTheNameOfAHomeNeverChanges(t *testing.T) {
	config := phonehome.Config{URL: "https://127.0.0.1:8481", Secret: []byte(strings.Repeat("s", 32))}
	backend, err := phonehome.New(struct{ phonehome.Provider }{}, config)
	require.NoError(t, err)
	require.Equal(t, []string{"11ae81dde86ec0a2"}, seam.HomeOf(backend).Names())
}
