package hetznerprovisioning

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// Only the image changes, and the stock is back after eight minutes.
func TestShortageWithTheAnswerOfAWrongLocationHaltsNoRollout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var outOfStock atomic.Bool
		var refusals, reads atomic.Int32
		server, group := newServer(), group
		provider, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost && outOfStock.Load() {
				refusals.Add(1)
				unsupportedLocation.write(w)
				return
			}
			if strings.HasSuffix(r.URL.Path, "/server_types") {
				reads.Add(1)
			}
			server.ServeHTTP(w, r)
		}), Config{})
		group.Shape.Region, group.Rollout = "nbg1", provisioning.Rollout{Surge: 1, HaltAfter: 3}
		c := providertest.Start(t, provisioning.ControllerConfig{}, provider, group, 0)
		c.Up()
		outOfStock.Store(true)
		require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("vm").Shape.Image = "ubuntu-24.04" }))
		time.Sleep(8 * time.Minute)
		outOfStock.Store(false)
		time.Sleep(time.Hour)

		require.Empty(t, c.Status().Groups[0].HaltReason)
		require.Len(t, server.Live(""), group.Count)
		for _, machine := range server.Live("") {
			require.Equal(t, "ubuntu-24.04", machine.Image)
		}
		require.Greater(t, refusals.Load(), int32(group.Rollout.HaltAfter))
		require.EqualValues(t, 1, reads.Load(), "reads of the catalog")
	})
}

func TestOnlyTheCatalogProvesAShortage(t *testing.T) {
	// The type is on the second page. The virtual time begins in the year 2000.
	catalog := func(w http.ResponseWriter, r *http.Request) {
		types := map[string]string{"2": `{"id": 9, "name": "cx23", "locations": [{"id": 1, "name": "fsn1"},
			{"id": 2, "name": "nbg1", "deprecation": {"unavailable_after": "2001-01-01T00:00:00Z"}},
			{"id": 3, "name": "hel1", "deprecation": {"unavailable_after": "1999-01-01T00:00:00Z"}}]}`}[r.FormValue("page")]
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"server_types": [%s], "meta": {"pagination": {"last_page": 2}}}`, types)
	}
	for name, c := range map[string]struct {
		serverType string
		fields     map[string]any
		unreadable bool
		want       error
	}{
		"by name":                      {serverType: "cx23", fields: map[string]any{"location": "fsn1"}, want: provisioning.ErrCapacity},
		"by ID":                        {serverType: "9", fields: map[string]any{"location": 1}, want: provisioning.ErrCapacity},
		"about to be withdrawn":        {serverType: "cx23", fields: map[string]any{"location": "nbg1"}, want: provisioning.ErrCapacity},
		"withdrawn":                    {serverType: "cx23", fields: map[string]any{"location": "hel1"}, want: provisioning.ErrInvalidSpec},
		"in another location":          {serverType: "cx23", fields: map[string]any{"location": "ash"}, want: provisioning.ErrInvalidSpec},
		"another type":                 {serverType: "cx22", want: provisioning.ErrInvalidSpec},
		"the catalog cannot be loaded": {serverType: "cx23", unreadable: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				provider, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					switch {
					case r.Method == http.MethodPost:
						unsupportedLocation.write(w)
					case c.unreadable:
						apiError{429, "rate_limit_exceeded", ""}.write(w)
					default:
						catalog(w, r)
					}
				}), Config{Server: func(provisioning.CreateLeaseRequest) map[string]any { return c.fields }})
				_, err := provider.CreateLease(t.Context(), providertest.Request(provisioning.NodeShape{Image: "debian-13", InstanceType: c.serverType}))
				providertest.Failed(t, err, provisioning.ClassRejected, c.want)
			})
		})
	}
}
