package gceprovisioning

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// The rate quotas of one minute cover all calls for 300 instances. So the bound is the time of
// one instance, plus the wait for the refill if another client has used the quotas up.
func TestPace(t *testing.T) {
	const boot = 25 * time.Second // from RUNNING until SSH answers
	for _, c := range []struct {
		count          int
		create, delete time.Duration
		spent          bool // before each phase
	}{
		{1, 15 * time.Second, 45 * time.Second, false}, {100, 15 * time.Second, 45 * time.Second, false},
		{100, time.Minute, 150 * time.Second, false}, {300, 15 * time.Second, 45 * time.Second, false},
		{100, 15 * time.Second, 45 * time.Second, true},
	} {
		t.Run(fmt.Sprintf("%d,create=%v,delete=%v,spent=%v", c.count, c.create, c.delete, c.spent), func(t *testing.T) {
			inProject(t, func(t *testing.T, p *project) {
				group := group
				p.CreateTime, p.DeleteTime, group.Count = c.create, c.delete, c.count
				spend := func() time.Duration {
					if !c.spent {
						return 0
					}
					p.Spend()
					return time.Until(time.Now().Truncate(time.Minute).Add(time.Minute))
				}
				refill := spend()
				cluster := providertest.Start(t, provisioning.ControllerConfig{}, p.open(Config{}), group, boot)
				providertest.Within(t, "up", cluster.Up(), refill+c.create+boot, 1.35)
				time.Sleep(10 * time.Minute)
				refill = spend()
				providertest.Within(t, "down", cluster.Down(), refill+c.delete, 1.35)
				p.requireEmpty()
				require.Equal(t, c.spent, p.Throttled() > 0)
				sent, _ := p.wire.Requests()
				t.Logf("%.1f requests for each instance, and %d throttled in all", float64(sent)/float64(c.count), p.Throttled())
				if c.count >= 100 && !c.spent {
					require.LessOrEqual(t, sent, 10*c.count)
				}
			})
		})
	}
}
