//go:build chromium

package page

import (
	"net/http"
	"strings"
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

func TestPageOpensWithThePasswordInItsAddress(t *testing.T) {
	_, server := start(t, fakebackend.New(fakebackend.Config{}), func(c *provisioning.Controller) http.Handler {
		return service.Login("sesame", http.StripPrefix("/fleet", status.Handler(c)))
	}, group("w", 1))
	b := browser.Open(t, strings.Replace(server.URL, "://", "://admin:sesame@", 1)+"/fleet/")
	b.Sees(stateIs + `"converged"`)
}
