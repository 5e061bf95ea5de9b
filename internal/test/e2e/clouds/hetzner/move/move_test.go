// Package move tests a group whose alternatives are at two providers. It uses no network.
package move

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	ec2provisioning "github.com/swactor/provisioning/contrib/ec2"
	"github.com/swactor/provisioning/contrib/ec2/ec2server"
	hetznerprovisioning "github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/contrib/hetzner/internal/hetznertest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

func wire(h http.HandlerFunc) *http.Client {
	return &http.Client{Transport: &providertest.Wire{Handler: h}}
}

func TestFromEC2ToHetznerAndBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var soldOut atomic.Bool
		atEC2, atHetzner, secret := ec2server.New(), hetznertest.New("token"), make(sshboot.Secret, 32)
		atHetzner.SSHKeys = []string{"fleet"}
		ec2, err := ec2provisioning.New(ec2provisioning.Config{Region: "eu-central-1", Secret: secret, URL: "http://127.0.0.1:1",
			Credentials: func(context.Context) (ec2provisioning.Credentials, error) {
				return ec2provisioning.Credentials{AccessKeyID: "id", SecretAccessKey: "key"}, nil
			},
			HTTPClient: wire(func(w http.ResponseWriter, r *http.Request) {
				if soldOut.Load() && r.PostFormValue("Action") == "RunInstances" {
					atEC2.Refuse("RunInstances", "InsufficientInstanceCapacity")
				}
				atEC2.ServeHTTP(w, r)
			})})
		require.NoError(t, err)
		hetzner, err := hetznerprovisioning.New(hetznerprovisioning.Config{Token: "token", SSHKey: "fleet", Secret: secret,
			URL: "http://127.0.0.1:1/v1", HTTPClient: wire(atHetzner.ServeHTTP)})
		require.NoError(t, err)

		c, err := p.NewController(p.ControllerConfig{Store: new(fakebackend.Store),
			Backend: p.ByProvider{"ec2": providertest.Simulated(t, ec2, time.Minute), "hetzner": providertest.Simulated(t, hetzner, time.Minute)},
			Shape: p.ClusterShape{RunID: "move", Groups: []p.NodeGroupSpec{{GroupID: "w", Count: 3, Rollout: p.Rollout{Surge: 3},
				Capacity: p.Capacity{ReturnAfterSeconds: 600, KeepStandIns: true, Alternatives: []p.Alternative{
					{Name: "spot", Provider: "ec2", Shape: p.NodeShape{Image: "ami-1", InstanceType: "t3.micro", Zone: "eu-central-1b", Interruptible: true}},
					{Name: "fixed", Rank: 1, Provider: "hetzner", Shape: p.NodeShape{Image: "debian-13", InstanceType: "cx23"}},
				}}}}}})
		require.NoError(t, err)
		ended := make(chan error)
		go func() { ended <- c.Run(t.Context()) }()
		t.Cleanup(func() {
			assert.NoError(t, <-ended)
			_, err := c.Close(context.Background())
			assert.NoError(t, err)
		})
		expect := func(onEC2, onHetzner int) {
			t.Helper()
			time.Sleep(30 * time.Minute)
			require.Equal(t, []int{onEC2, onHetzner, onEC2 + onHetzner}, []int{len(atEC2.Billed()), len(atHetzner.Live("")), c.Status().Ready}, "%v", c.Slots())
		}

		expect(3, 0)
		soldOut.Store(true)
		for _, instance := range atEC2.Billed() {
			require.Equal(t, "eu-central-1b", instance.Form.Get("Placement.AvailabilityZone"))
			atEC2.Interrupt(instance.ID)
		}
		expect(0, 3)
		soldOut.Store(false)
		expect(3, 0)
		require.NoError(t, c.Teardown(t.Context()))
		expect(0, 0)
	})
}
