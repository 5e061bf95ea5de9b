package phonehome

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

const listTime = 300 * time.Millisecond

// slowCloud takes two seconds for a create, and lists no addresses.
type slowCloud struct {
	fakebackend.Lister
	created chan p.ExternalKey
}

func (c slowCloud) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	created, err := c.Lister.CreateLease(ctx, req)
	c.created <- req.Key
	time.Sleep(2 * time.Second)
	return p.CreateLeaseResult{Lease: created.Lease}, err
}

func (slowCloud) LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	time.Sleep(listTime)
	return p.LookupEndpointResult{}, nil
}

func TestAMachineWithoutAnAddressRunsAfterOneLookup(t *testing.T) {
	for _, boot := range []time.Duration{2100 * time.Millisecond, 3 * time.Second, 20 * time.Second, 5 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			cloud := slowCloud{fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}, make(chan p.ExternalKey)}
			b, err := New(cloud, config)
			require.NoError(t, err)
			c, err := p.NewController(p.ControllerConfig{Backend: b,
				Shape: p.ClusterShape{Groups: []p.NodeGroupSpec{{GroupID: "w", Count: 1, Boot: p.BootSpec{StartSwactorCommand: "agent"}}}}})
			require.NoError(t, err)
			go c.Run(t.Context())
			defer c.Close(context.Background())
			credential := config.Credential(<-cloud.created)
			_, loop := send(b, request(credential, "script=1"))
			require.Contains(t, loop, "# end", "while the create runs")

			time.Sleep(boot)
			booted := time.Now()
			_, order := send(b, request(credential, "agent=a&state=starting&hold=1"))
			require.Equal(t, "run", order, boot)
			require.LessOrEqual(t, time.Since(booted), listTime, boot)
		})
	}
}

func TestAReportIsHeldOnlyOnRequestAndBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, err := New(addressless{}, config)
		require.NoError(t, err)
		_, err = b.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: key})
		require.NoError(t, err)
		for field, want := range map[string]time.Duration{"": 0, "&hold=1": maxHold} {
			began := time.Now()
			_, order := send(b, request(config.Credential(key), "agent=a&state=starting"+field))
			require.Equal(t, "wait", order)
			require.Equal(t, want, time.Since(began))
		}
	})
}
