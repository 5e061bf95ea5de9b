package azureprovisioning

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// The documented limits let 200 creates or deletes through at once, and then 10 a second.
// So the bound for 100 VMs is the time that one takes.
func TestPace(t *testing.T) {
	const boot = 10 * time.Second // from "provisioned" until SSH answers
	for _, c := range []struct {
		count  int
		create time.Duration
	}{{1, 47 * time.Second}, {100, 47 * time.Second}, {100, 3 * time.Minute}} {
		t.Run(fmt.Sprintf("%d,create=%v", c.count, c.create), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, group := newSubscription(), group
				s.createTime, group.Count = c.create, c.count
				provider, wire := wired(t, s, Config{})
				cluster := providertest.Start(t, provisioning.ControllerConfig{}, provider, group, boot)
				providertest.Within(t, "up", cluster.Up(), c.create+boot, 1.35)
				time.Sleep(10 * time.Minute)
				providertest.Within(t, "down", cluster.Down(), s.deleteTime, 1.35)
				require.Empty(t, s.billed())
				require.Equal(t, c.count, s.made)
				served, refused := wire.Requests()
				t.Logf("%.1f requests for each VM, and %d refused in all", float64(served)/float64(c.count), refused)
			})
		})
	}
}
