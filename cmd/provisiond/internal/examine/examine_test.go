package examine

import (
	"context"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// checkFile is the command check for a file that has no store.
func checkFile(ctx context.Context, file *config.File, out io.Writer) error {
	_, found, err := Examiner{IdentityDir: file.State}.Examine(ctx, file)
	if err != nil {
		return err
	}
	return findings.Report(out, found, false)
}

// Each file is refused before any provider is called.
func TestCheckRefusesAReserveWhoseMachinesCannotStop(t *testing.T) {
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:0")
	const (
		hetzner = `hz: {hetzner: {tokenFile: token, url: "http://127.0.0.1:0"}}`
		ec2     = "aws: {ec2: {region: eu-west-1}}"
		shape   = "shape: {image: ami-0a1b2c3d, instanceType: small}"
		cannot  = ":7: groups.old.jobs.reserve: needs machines that can be stopped, and the provider hz (hetzner) cannot stop them; remove it, or"
	)
	for name, c := range map[string]struct{ providers, group, want string }{
		"a provider":     {hetzner, shape, cannot},
		"an alternative": {"here: {local: {}}, " + hetzner, "capacity: {alternatives: [{name: a, provider: here}, {name: b, provider: hz, " + shape + "}]}", cannot},
		"spot":           {ec2, "shape: {image: ami-0a1b2c3d, instanceType: small, interruptible: true}", ":6: groups.old.shape.interruptible: must be false"},
		"a spot alternative": {ec2, shape + ", capacity: {alternatives: [{name: a}, {name: b, shape: {interruptible: true}}]}",
			":6: groups.old.capacity.alternatives[1].shape.interruptible: must be false"},
	} {
		file := fleettest.GiteaFiles(t)("here: {local: {}}", c.providers, "{jobs: {", "{"+c.group+",\n    jobs: {reserve: 2, ")
		err := checkFile(t.Context(), file, io.Discard)
		assert.ErrorContains(t, err, c.want, name)
		if c.providers == ec2 {
			assert.ErrorContains(t, err, "keep warm machines instead of a reserve", name)
		}
	}
}

func TestCheckAcceptsTheClusterExamples(t *testing.T) {
	for _, name := range []string{"etcd.yaml", "head-and-workers.yaml", "gang.yaml", "task.yaml"} {
		file, err := config.Read(filepath.Join("../../examples", name))
		require.NoError(t, err)
		assert.NoError(t, checkFile(t.Context(), file, io.Discard), name)
	}
}

func TestCheckWarnsOfABudgetThatDoesNotSuitTheMembership(t *testing.T) {
	for keys, want := range map[string]string{
		"membership: gang": "",
		"membership: gang, rollout: {maxUnavailable: 5}":     "",
		"membership: gang, rollout: {maxUnavailable: 9}":     "",
		"membership: gang, rollout: {maxUnavailable: 1}":     "is 1, so a rollout restarts the whole gang several times",
		"membership: gang, rollout: {maxUnavailable: 99%}":   "is 99%, so a rollout restarts",
		"membership: quorum":                                 "",
		"membership: quorum, rollout: {maxUnavailable: 39%}": "",
		"membership: quorum, rollout: {maxUnavailable: 2}":   "is 2, but the members of a quorum leave one at a time",
		"rollout: {maxUnavailable: 2}":                       "",
	} {
		var out strings.Builder
		require.NoError(t, checkFile(t.Context(), fleettest.ParseGroups(t, "g: {count: 5, command: [a], healthCommand: [a], "+keys+"}"), &out), keys)
		if want == "" {
			assert.NotContains(t, out.String(), "WARN", keys)
		} else {
			assert.Regexp(t, `WARN .*yaml:4: groups.g.rollout.maxUnavailable: `+want, out.String(), keys)
		}
	}
}

func TestTheRefusalOfAShortToleranceNamesTheShortestThatWorks(t *testing.T) {
	check := func(tolerance string) error {
		return checkFile(t.Context(), fleettest.ParseGroups(t, "g: {count: 1, command: [a], health: {toleranceSeconds: "+tolerance+"}}"), io.Discard)
	}
	for _, short := range []string{"5s", "179"} {
		assert.ErrorContains(t, check(short), "yaml:4: groups.g.health.toleranceSeconds: is too short; write 3m or more")
	}
	assert.NoError(t, check("3m"))
}
