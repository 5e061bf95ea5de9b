package status

import (
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestActionIsAcceptedOnlyOnceItIsStored(t *testing.T) {
	for _, path := range []string{"/end-drain?id=w-0", "/replace?id=w-1", "/retry?id=w", "/retire?id=w-1"} {
		t.Run(path, func(t *testing.T) {
			withFleet(t, func(t *testing.T, f *fleet) {
				f.update(func(g *provisioning.NodeGroupSpec) { g.Shape.Image = "bad" })
				f.startJob("w-0")
				require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-0"))
				elapse(time.Minute)
				require.Equal(t, http.StatusNoContent, f.post("/pause"), "so that a retry changes no node")
				f.store.Fail(errors.New("disk full"))
				answer := ask(f.page, http.MethodPost, path)
				f.store.Fail(nil)
				elapse(5 * time.Minute)
				require.Equal(t, http.StatusServiceUnavailable, answer.Code)
				require.Contains(t, answer.Body.String(), "may still take effect")
			})
		})
	}
}

func TestClosedControllerAcceptsNoAction(t *testing.T) {
	withFleet(t, func(t *testing.T, f *fleet) {
		f.startJob("w-0")
		require.Equal(t, http.StatusNoContent, f.post("/retire?id=w-0"))
		elapse(time.Minute)
		_, err := f.Close(t.Context())
		require.NoError(t, err)
		for _, path := range []string{"/end-drain?id=w-0", "/replace?id=w-1", "/retry?id=w", "/retire?id=w-1"} {
			require.Equal(t, http.StatusServiceUnavailable, f.post(path), path)
		}
	})
}
