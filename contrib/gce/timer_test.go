package gceprovisioning

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestTimerOfATask(t *testing.T) {
	for entry, noCloudInit := range map[string]bool{"startup-script": true, "user-data": false} {
		for _, after := range []time.Duration{0, 2 * time.Hour} {
			inProject(t, func(t *testing.T, p *project) {
				req := providertest.Request(group.Shape)
				req.EndAfter = after
				_, err := p.open(Config{Script: report, NoCloudInit: noCloudInit}).CreateLease(t.Context(), req)
				require.NoError(t, err)
				var made instance
				p.Edit(p.Instances()[0], func(in *compute.Instance) { made = instance(*in) })
				require.Nil(t, made.Scheduling.MaxRunDuration, "no answer could renew it")
				require.Contains(t, made.entry(entry), "echo report")
				require.Equal(t, after > 0 && !noCloudInit, strings.Contains(made.entry(entry), "#cloud-boothook"))
				for _, text := range []string{"left=7200\n", "poweroff"} {
					require.Equal(t, after > 0, strings.Contains(made.entry(entry), text), text)
				}
			})
		}
	}
}
