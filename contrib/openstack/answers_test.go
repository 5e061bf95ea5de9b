package openstackprovisioning

import (
	"fmt"
	"net/http"
	"path"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestAnswers(t *testing.T) {
	const later = http.StatusAccepted // the server then has the status ERROR, with the text as its fault
	for _, c := range []struct {
		means  providertest.Meaning
		status int
		text   string
	}{
		{providertest.SoldOut, later, "No valid host was found. There are not enough hosts available."},
		{providertest.OverQuota, 403, "Quota exceeded for cores: Requested 4, but already used 20 of 20 cores"},
		{providertest.OverQuota, 403, "Maximum number of ports exceeded"},
		{providertest.OverQuota, later, "No fixed IP addresses available for network: private"},
		{providertest.OverQuota, later, "Build of instance 1 aborted: Requested volume or snapshot exceeds allowed gigabytes quota."},
		{providertest.InvalidSpec, 400, "Flavor 1 could not be found."},
		{providertest.InvalidSpec, 400, "Image 155d900f is not active."},
		{providertest.Throttled, 429, ""},
		{providertest.Refused, 409, "Multiple possible networks found, use a Network ID to be more specific."},
		{providertest.Unknown, 500, "Unexpected API Error."},
	} {
		t.Run(string(c.means), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				made, failed := 0, make(map[string]bool)
				compute := client("http://127.0.0.1", "member")
				compute.HTTPClient.Transport = &providertest.Wire{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch id := path.Base(r.URL.Path); {
					case r.Method == http.MethodPost && c.status == later:
						made++
						failed[fmt.Sprint(made)] = true
						w.WriteHeader(later)
						fmt.Fprintf(w, `{"server": {"id": "%d"}}`, made)
					case r.Method == http.MethodPost:
						http.Error(w, fmt.Sprintf(`{"computeFault": {"message": %q}}`, c.text), c.status)
					case id == "detail":
						fmt.Fprint(w, `{"servers": []}`)
					case !failed[id]:
						http.Error(w, `{"itemNotFound": {}}`, http.StatusNotFound)
					case r.Method == http.MethodDelete:
						delete(failed, id)
						w.WriteHeader(http.StatusNoContent)
					default:
						fmt.Fprintf(w, `{"server": {"id": %q, "status": "ERROR", "fault": {"message": %q}}}`, id, c.text)
					}
				})}
				provider, err := New(Config{Compute: compute, Secret: make(sshboot.Secret, 32)})
				require.NoError(t, err)
				providertest.CheckAnswer(t, c.means, provider, group)
				require.Empty(t, failed)
			})
		})
	}
}
