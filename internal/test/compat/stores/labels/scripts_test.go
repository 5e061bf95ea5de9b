package labels

import (
	"bytes"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/agents/slurm"
	github "github.com/swactor/provisioning/contrib/github"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// The start script of a job system is part of a group's spec, so an upgrade that changed it would replace all its machines.
func TestStartScripts(t *testing.T) {
	boots := map[string]p.BootSpec{
		"gitea":            gitea.Boot(),
		"github":           github.Boot(""),
		"slurm":            slurm.Boot(),
		"configless Slurm": slurm.BootConfiglessPortable(),
	}
	record := func(*testing.T) map[string]p.BootSpec { return boots }
	fixture.Each(t, "start-scripts.json.gz", record, func(t *testing.T, kept map[string]p.BootSpec) {
		for system, boot := range kept {
			if !bytes.Equal(fixture.Encode(t, boot), fixture.Encode(t, boots[system])) {
				t.Errorf("the boot of %s has changed, so an upgrade replaces its machines", system)
			}
		}
	})
}
