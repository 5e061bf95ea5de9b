package fleet

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// None of the secrets exists, and no part makes a call.
func TestEachPartThatLacksItsSecretIsDown(t *testing.T) {
	read := func(edits ...string) *config.File {
		file, err := config.Parse([]byte(strings.NewReplacer(edits...).Replace(`run: lab
home: {url: "https://fleet.invalid:8443"}
providers: {hz: {hetzner: {tokenFile: cloud-token, url: "https://cloud.invalid"}}}
systems: {cluster: {slurm: {}}, git: {gitea: {url: "https://git.invalid", scope: acme, tokenFile: git-token}}}
groups:
  cpu: {shape: {image: a, instanceType: b}, secretFiles: {KEY: key}, jobs: {system: cluster, node: CPUs=8, max: 5}}
  ci: {shape: {image: a, instanceType: b}, jobs: {system: git, labels: [linux], max: 5}}
`)), filepath.Join(t.TempDir(), fleettest.File))
		require.NoError(t, err)
		return file
	}
	earlier, down := read("hz:", "old:", "ci:", "gone:"), newOutages(map[provisioning.NodeGroupID]bool{"gone": true})
	f := openFleet(t, read(), carried{outages: down, groups: earlier.Groups[1:], providers: []*config.Provider{earlier.Providers["old"].Unused()}})
	var subjects []findings.Subject
	for _, found := range down.found {
		subjects = append(subjects, found.Subject)
	}
	require.Equal(t, []findings.Subject{"providers.hz", "providers.old", "systems.git", "groups.cpu", "systems.git"}, subjects)
	assert.ErrorContains(t, down.found[4].Err, "the group gone has left the file, but needs "+filepath.Join(filepath.Dir(earlier.Path), "git-token"))

	require.Len(t, f.scaled, 3)
	assert.Implements(t, (*agents.Namer)(nil), f.scaled[0].system, "its machines keep the names of their nodes")
	for _, g := range f.scaled {
		_, err := g.system.Survey(t.Context())
		assert.ErrorIs(t, err, os.ErrNotExist, g.Key)
		_, err = g.system.Enroll(t.Context(), "agent")
		assert.ErrorIs(t, err, os.ErrNotExist, "%s must start no agent without its secrets", g.Key)
	}
	_, err := f.ListMachines(t.Context(), "hz")
	assert.ErrorIs(t, err, os.ErrNotExist, "an empty list would mean that its machines are lost")
}
