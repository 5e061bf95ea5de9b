package hetznerprovisioning

import (
	"bytes"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// The only server of a group, such as a head, is destroyed before its successor is rented. The catalog lists the
// new type, but this project never gets it.
func TestOnlyServerComesBackIfItsNewTypeCannotBeRented(t *testing.T) {
	for _, answer := range []apiError{
		unsupportedLocation,
		{http.StatusPreconditionFailed, "resource_unavailable", "server type is unavailable"},
		{http.StatusForbidden, "resource_limit_exceeded", "core limit exceeded"},
	} {
		t.Run(answer.code, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, group := newServer(), group
				provider, _ := wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if r.Method == http.MethodPost {
						order, err := io.ReadAll(r.Body)
						assert.NoError(t, err)
						if bytes.Contains(order, []byte(`"cpx22"`)) {
							answer.write(w)
							return
						}
						r.Body = io.NopCloser(bytes.NewReader(order))
					}
					server.ServeHTTP(w, r)
				}), Config{})
				group.Count, group.Shape.Region = 1, "nbg1"
				c := providertest.Start(t, provisioning.ControllerConfig{Store: new(fakebackend.Store)}, provider, group, 0)
				c.Up()
				time.Sleep(40 * time.Minute)
				first := server.Live("")[0]

				require.NoError(t, c.Update(t.Context(), func(s *provisioning.ClusterShape) { s.Group("vm").Shape.InstanceType = "cpx22" }))
				time.Sleep(time.Hour)
				back := server.Live("")
				require.Len(t, back, 1, "%v", c.ExplainCluster())
				require.Equal(t, first.Type, back[0].Type)
				require.NotEqual(t, first.ID, back[0].ID, "the rollout has not begun")

				time.Sleep(5 * time.Hour)
				require.Equal(t, back, server.Live(""), "the group has given its server up again")
			})
		})
	}
}
