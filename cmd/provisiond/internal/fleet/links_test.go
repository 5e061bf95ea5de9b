package fleet

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestOnlyGroupsThatEndWaitForSSHWithoutALimit(t *testing.T) {
	file := fleettest.ParseGroups(t, `
  timed: {count: 1, command: [a], task: {maxDuration: 1h}, needs: [own, shared]},
  endless: {count: 1, command: [a], task: {}, needs: [shared]},
  own: {count: 1, command: [a], sidecar: true, needs: [own]},
  shared: {count: 1, command: [a], sidecar: true},
  server: {count: 1, command: [a]}`)
	assert.ElementsMatch(t, []provisioning.NodeGroupID{"timed", "own"}, boundedGroups(file))
}

type firewall struct {
	sources []string
	err     error
}

func (f firewall) SSHSources(context.Context) ([]string, error) { return f.sources, f.err }

func TestCheckPrintsTheCommandThatOpensSSH(t *testing.T) {
	const command = ".*aws ec2 authorize-security-group-ingress --region eu-west-1 --group-id sg-0a1b2c3d --protocol tcp --port 22 "
	f := &Fleet{File: fleettest.Parse(t, "eu-west-1", "eu-west-1, securityGroups: [sg-0a1b2c3d]")}
	for want, answer := range map[string]firewall{
		"^WARN .*from no address" + command:         {},
		"^NOTE .*only to 198.51.100.7/32" + command: {sources: []string{"198.51.100.7/32"}},
		"^NOTE .*cannot be read: denied" + command:  {err: errors.New("denied")},
		"^NOTE .*names no securityGroups":           {err: errors.ErrUnsupported},
		"^ok .*it is open\n$":                       {sources: []string{"0.0.0.0/0"}},
	} {
		var out strings.Builder
		require.NoError(t, findings.Report(&out, f.firewallQuestion(f.File.Providers["aws"], answer).ask(t.Context()), false))
		assert.Regexp(t, want, out.String())
	}
}
