// This file tests a role whose policy lets it change only machines that have the provider's tag. EC2 refuses
// that role a machine that it has forgotten; see https://github.com/aws/karpenter-provider-aws/issues/2100.

package ec2provisioning

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2/internal/ec2test"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// onlyTagged answers a change of an unknown machine as EC2 does for such a role.
func onlyTagged(s *ec2test.Server) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		answer := httptest.NewRecorder()
		s.ServeHTTP(answer, r)
		changes := slices.Contains([]string{"TerminateInstances", "StopInstances", "StartInstances"}, r.PostFormValue("Action"))
		if changes && strings.Contains(answer.Body.String(), "InvalidInstanceID.NotFound") {
			unauthorized.write(w)
			return
		}
		w.WriteHeader(answer.Code)
		answer.Body.WriteTo(w) // the Wire's writer cannot fail
	}
}

// The machines end while the service is down, as they do with a Lifetime.
func TestGroupComesBackAfterItsMachinesWereForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, config := ec2test.New(), provisioning.ControllerConfig{Store: new(fakebackend.Store)}
		c := providertest.Start(t, config, wired(t, onlyTagged(s), Config{}), group, 0)
		c.Up()
		_, err := c.Close(t.Context())
		require.NoError(t, err)
		for _, machine := range s.Billed() {
			s.SetState(machine.ID, "terminated", "Client.InstanceInitiatedShutdown")
		}
		time.Sleep(2 * time.Hour)

		c = providertest.Start(t, config, wired(t, onlyTagged(s), Config{}), group, 0)
		time.Sleep(time.Hour)
		require.Len(t, s.Billed(), group.Count, "%v", c.ExplainCluster())
		require.Equal(t, group.Count, s.Calls("TerminateInstances"))
		c.Down()
	})
}

func TestRefusedDestroyLosesNoMachine(t *testing.T) {
	destroy := func(t *testing.T, s *ec2test.Server, p *Provider, after time.Duration) error {
		req := providertest.Request(group.Shape)
		made, err := p.CreateLease(t.Context(), req)
		require.NoError(t, err)
		err = p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{
			Key: req.Key, Lease: made.Lease, CreatesSent: 1, LastCreateAt: time.Now(), Now: time.Now().Add(after),
		})
		require.Len(t, s.Billed(), 1)
		return err
	}
	virtual(t, "it runs", func(t *testing.T) {
		s := ec2test.New()
		s.Refuse("TerminateInstances", unauthorized.code)
		require.ErrorContains(t, destroy(t, s, wired(t, s, Config{}), time.Hour), unauthorized.code)
	})
	virtual(t, "it cannot be read", func(t *testing.T) {
		s := ec2test.New()
		s.Refuse("TerminateInstances", unauthorized.code)
		s.Refuse("DescribeInstances", "InternalError")
		require.ErrorContains(t, destroy(t, s, wired(t, s, Config{}), time.Hour), unauthorized.code)
	})
	virtual(t, "it is too new to be known", func(t *testing.T) {
		s := ec2test.New()
		s.Lag = time.Minute
		require.Error(t, destroy(t, s, wired(t, onlyTagged(s), Config{}), time.Second))
	})
}

func TestSwitchOfAForgottenMachineIsALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSwitchServer()
		p := wired(t, onlyTagged(s), Config{})
		req := rentRunning(t, s, p)
		s.SetState(string(req.Lease), "terminated", "Client.UserInitiatedShutdown")
		time.Sleep(2 * time.Hour)
		require.ErrorIs(t, p.SwitchOff(t.Context(), req), provisioning.ErrLeaseLost)
		require.ErrorIs(t, p.SwitchOn(t.Context(), req), provisioning.ErrLeaseLost)
	})
}
