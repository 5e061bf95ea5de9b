package fleet

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
)

func TestWhatStaysBilledWithoutTheService(t *testing.T) {
	const head, job = "h: {count: 1, command: [a], sidecar: true}, ", "g: {count: 1, command: [a], needs: [h], drainTimeout: 10m, task: {maxDuration: 6h}}"
	for _, c := range []struct {
		kind         providers.Kind
		groups, want string
	}{
		{"ec2", job, `^h: .* terminate themselves with those of its last task.*\ng: .* terminate themselves 12h10m0s after the run has begun`},
		{"gce", job, "Their disks stay billed"},
		{"vastai", job, "destroy themselves"},
		{"hetzner", job, `^h: .* stay billed\ng: .* stop the command at maxDuration, but stay billed$`},
		{"local", job, "^$"},
		{"ec2", job + ", s: {count: 1, command: [a], needs: [h]}", `^h: .* run on, and stay billed\ng: .* terminate.*$`},
		{"ec2", strings.Replace(job, "maxDuration: 6h", "", 1), `^h: .* stay billed\ng: .* run on, and stay billed$`},
	} {
		file := fleettest.ParseGroups(t, head+c.groups)
		file.Providers[file.Groups[0].Providers()[0]].Kind = c.kind
		assert.Regexp(t, c.want, strings.Join(unattendedBills(file), "\n"))
	}
}
