package vastprovisioning

import (
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/vastai/internal/vasttest"
)

func TestAnswers(t *testing.T) {
	const later = 0 // the create succeeds, and the machine is stopped while it loads, with the text as its message
	for _, c := range []struct {
		means  providertest.Meaning
		status int
		text   string
	}{
		{providertest.SoldOut, 410, `{"success": false, "error": "no_such_ask"}`},
		{providertest.SoldOut, later, "Pulling fs layer"},
		{providertest.OverQuota, 400, `{"success": false, "error": "insufficient_credit"}`},
		{providertest.InvalidSpec, later, "manifest unknown"},
		{providertest.Throttled, 429, vasttest.TooFrequent},
		{providertest.Refused, 400, `{"success": false, "error": "invalid_args"}`},
		{providertest.Unknown, 502, ""},
	} {
		t.Run(string(c.means), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, group := newServer(200), group
				server.SetLimited(false) // the controller's time does not refill the limits
				group.Shape.Interruptible = true
				providertest.CheckAnswer(t, c.means, wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Method == http.MethodPut && c.status != later {
						server.Fail(r.Method, c.status, c.text)
					}
					server.ServeHTTP(w, r)
					for _, made := range server.Instances() {
						server.SetStatus(made.ID, "loading")
						server.SetField(made.ID, "intended_status", "stopped")
						server.SetField(made.ID, "status_msg", c.text)
					}
				}), Config{}), group)
				require.Empty(t, server.Instances())
			})
		})
	}
}
