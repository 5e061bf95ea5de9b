package assess

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/reasons"
)

// addressless is a provider whose machines never get an address. Its look-ups return err.
type addressless struct {
	provisioning.EffectBackend
	err error
}

func (b addressless) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{Reason: "it is starting"}, b.err
}

// ProviderRefuses tells the operator to check the account, which is the wrong advice if all calls succeed.
func TestOnlyAFailedLookUpIsARefusal(t *testing.T) {
	for want, lookupErr := range map[reasons.Reason]error{reasons.MachinesFail: nil, reasons.ProviderRefuses: errors.New("the token is revoked")} {
		synctest.Test(t, func(t *testing.T) {
			c, err := provisioning.NewController(provisioning.ControllerConfig{
				Backend: addressless{fakebackend.New(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
					if call.Kind == provisioning.CreateLease {
						return fakebackend.OKNoEndpoint()
					}
					return fakebackend.OK()
				}}), lookupErr},
				Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "db", Count: 1}}},
			})
			require.NoError(t, err)
			go c.Run(t.Context())
			time.Sleep(provisioning.DefaultEndpointTimeout * 3 / 2)
			synctest.Wait()

			slot := c.Slots()[0]
			require.EqualValues(t, 2, slot.Attempt, "the first machine has timed out")
			require.Equal(t, want, troubleOfSlot(c.Driver(), &slot).Reason, slot.LastError)
		})
	}
}
