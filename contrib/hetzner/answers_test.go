package hetznerprovisioning

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestAnswers(t *testing.T) {
	const later = 0 // the create succeeds, and its action fails
	for _, c := range []struct {
		means         providertest.Meaning
		status        int
		code, message string
	}{
		{providertest.SoldOut, 412, "resource_unavailable", ""},
		{providertest.SoldOut, later, "placement_error", ""},
		{providertest.SoldOut, later, "maintenance", ""},
		{providertest.SoldOut, later, "no_space_left_in_location", ""},
		{providertest.OverQuota, 403, "resource_limit_exceeded", ""},
		{providertest.OverQuota, 409, "no_subnet_available", ""},
		{providertest.InvalidSpec, 422, "invalid_server_type", ""},
		{providertest.InvalidSpec, 404, "not_found", "image not found"},
		{providertest.Throttled, 429, "rate_limit_exceeded", ""},
		{providertest.Refused, 404, "not_found", "SSH key not found"},
		{providertest.Refused, 423, "resource_locked", ""},
		{providertest.Unknown, 504, "timeout", ""},
	} {
		t.Run(string(c.means)+"/"+c.code, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server := newServer()
				provider, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch {
					case r.Method != http.MethodPost:
					case c.status == later:
						server.FailAction("create_server", c.code)
					default:
						w.Header().Set("Content-Type", "application/json")
						w.WriteHeader(c.status)
						fmt.Fprintf(w, `{"error": {"code": %q, "message": %q}}`, c.code, c.message)
						return
					}
					server.ServeHTTP(w, r)
				}), Config{})
				providertest.CheckAnswer(t, c.means, provider, group)
				require.Empty(t, server.Live(""))
			})
		})
	}
}
