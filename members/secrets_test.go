package members

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// The backend of this world collects no logs, as is the default of phonehome.
func TestAFailedCheckShowsNoEarlierSecret(t *testing.T) {
	for name, next := range map[string]map[string]string{"rotated": {"PASSWORD": "battery staple"}, "removed": nil} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				w.settle()
				require.NoError(w.t, w.keeper.SetSecrets("q", map[string]string{"PASSWORD": "correct horse"}))
				w.pass(minute)
				require.NoError(w.t, w.keeper.SetSecrets("q", next))
				failing := w.in("q-0")
				w.set(func() { failing.hung, failing.Output = true, "denied: correct horse" })
				w.pass(20 * second)
				texts, _ := w.concerns("q")
				assert.Contains(w.t, fmt.Sprint(texts), "fails its health check (denied: [$PASSWORD])")
			}, quorumOf(3))
		})
	}
}
