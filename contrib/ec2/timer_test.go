package ec2provisioning

import (
	"encoding/base64"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestTimerOfATask(t *testing.T) {
	for _, after := range []time.Duration{0, 2 * time.Hour} {
		r, req := newRegion(t), providertest.Request(group.Shape)
		p := r.open(t, Config{})
		req.EndAfter = after
		first, err := p.CreateLease(t.Context(), req)
		require.NoError(t, err)
		form := r.Billed()[0].Form
		require.Equal(t, "terminate", form.Get("InstanceInitiatedShutdownBehavior"))
		data, err := base64.StdEncoding.DecodeString(form.Get("UserData"))
		require.NoError(t, err)
		for _, text := range []string{"#cloud-boothook", "left=7200\n", "poweroff"} {
			require.Equal(t, after > 0, strings.Contains(string(data), text), text)
		}

		// A repeated create has less time left, and so other user data.
		req.EndAfter /= 2
		second, err := p.CreateLease(t.Context(), providertest.Again(req, time.Minute))
		require.NoError(t, err)
		require.Equal(t, first.Lease, second.Lease)
		require.Len(t, r.Billed(), 1)
	}
}
