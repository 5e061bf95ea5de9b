package vastprovisioning

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/vastai/internal/vasttest"
)

// The documents name the status 404. Public clients expect 400.
func TestTakenOfferCostsLittleTime(t *testing.T) {
	for _, status := range []int{http.StatusNotFound, http.StatusBadRequest} {
		synctest.Test(t, func(t *testing.T) {
			server := newServer(40)
			server.Fail("PUT", status, `{"success": false, "error": "invalid_args", "msg": "error 404/3603: no_such_ask"}`)
			require.Less(t, start(t, server, provisioning.ControllerConfig{}, 1, 0).Up(), 30*time.Second)
			require.Zero(t, server.Faults("PUT"))
		})
	}
}

func TestPriceIsReported(t *testing.T) {
	for interruptible, price := range map[bool]float64{false: 0.3, true: 0.1 * bidMargin} {
		synctest.Test(t, func(t *testing.T) {
			server := vasttest.New(apiKey, vasttest.Offer{ID: 1, DiskSpace: 10, Price: 0.3, MinBid: 0.1, Verified: true})
			p, req := wired(t, server, Config{}), provisioning.CreateLeaseRequest{Key: keyOf("w-0")}
			req.Spec.Shape = provisioning.NodeShape{Image: "i", Interruptible: interruptible, MaxPricePerHour: new(1.0)}
			for _, req.AdoptOnly = range []bool{false, true} {
				result, err := p.CreateLease(t.Context(), req)
				require.NoError(t, err)
				require.InDelta(t, price, result.PricePerHour, 1e-9)
				time.Sleep(time.Minute)
			}
		})
	}
}

func TestOfferFitsShapeAndSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := vasttest.New(apiKey,
			vasttest.Offer{ID: 1, GPUName: "RTX 4090", GPURAM: 10, DiskSpace: 10, MinBid: 0.1, Verified: true},
			vasttest.Offer{ID: 2, GPUName: "RTX 4090", GPURAM: 20, DiskSpace: 10, MinBid: 0.1, Verified: true},
			vasttest.Offer{ID: 3, GPUName: "RTX 4090", GPURAM: 30, DiskSpace: 10, MinBid: 0.1, Verified: true},
			vasttest.Offer{ID: 4, GPUName: "RTX 4090", GPURAM: 20, DiskSpace: 10, MinBid: 0.1, Verified: true, EndDate: time.Now().Unix() + 600})
		own, shape := Filters{"gpu_ram": {"lte": 25}}, group.Shape
		shape.GPUName, shape.MinGPURAMMB = "RTX_4090", new(15.0)
		p := wired(t, server, Config{Search: func(provisioning.CreateLeaseRequest) Filters { return own }})
		require.NoError(t, rent(t, p, keyOf("w-0"), shape))
		require.EqualValues(t, 2, server.Instances()[0].Ask)
		require.ErrorIs(t, rent(t, p, keyOf("w-1"), shape), provisioning.ErrCapacity)
		require.Equal(t, Filters{"gpu_ram": {"lte": 25}}, own)
	})
}

func TestOrderHasScriptAndLogin(t *testing.T) {
	const script, login = "#!/bin/sh\necho script\n", "-u user -p token docker.io"
	for _, secret := range [][]byte{nil, make([]byte, 32)} {
		m := newMarket(t, 1)
		var order map[string]any
		ordered := m.proxy.Next(creates, func(w http.ResponseWriter, r *http.Request, _ http.Handler) {
			json.NewDecoder(r.Body).Decode(&order)
			w.Write([]byte(`{"new_contract": 1}`))
		})
		p, err := New(Config{APIKey: apiKey, Secret: secret, URL: m.url, ImageLogin: login, Script: func(provisioning.CreateLeaseRequest) string { return script }})
		require.NoError(t, err)
		require.NoError(t, rent(t, p, keyOf("w-0"), group.Shape))
		<-ordered
		require.Equal(t, login, order["image_login"])
		require.Contains(t, order["onstart"], script)
		require.LessOrEqual(t, len(order["onstart"].(string)), len(script)+800)
		require.Equal(t, secret != nil, strings.Contains(order["onstart"].(string), "sshd"))
		require.Equal(t, secret != nil, order["env"] != nil)
	}
}

func TestMistakes(t *testing.T) {
	long := func(r provisioning.CreateLeaseRequest) string { // only for a real create, so that ValidateGroup cannot tell
		return strings.Repeat("#", 4000*min(int(r.Operation.Sequence), 1))
	}
	for message, c := range map[string]struct {
		config Config
		cause  provisioning.FailureCause
	}{
		"auth_error":       {config: Config{APIKey: "mistyped"}},
		"longer than 4048": {config: Config{Script: long}},
		"lacks credit":     {cause: provisioning.QuotaReached},
		"RTX 4900":         {cause: provisioning.OutOfCapacity},
		"manifest unknown": {cause: provisioning.InvalidSpec},
	} {
		t.Run(message, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				server, group := newServer(10), group
				server.SetLimited(false)
				server.BootAfter(1e9)
				if c.cause == provisioning.OutOfCapacity {
					group.Shape.GPUName = message
				}
				providertest.Mistake(t, wired(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if c.cause == provisioning.QuotaReached {
						server.Fail("PUT", http.StatusBadRequest, `{"error": "insufficient_credit", "msg": "Your account lacks credit"}`)
					}
					for _, i := range server.Instances() { // only the host finds out that there is no such image
						server.SetField(i.ID, "status_msg", "Error response from daemon: manifest unknown")
					}
					server.ServeHTTP(w, r)
				}), c.config), group, message, c.cause)
				require.Empty(t, server.Instances())
			})
		})
	}
}
