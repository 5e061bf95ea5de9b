package fleet

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestNodesOfSlurmKeepTheirStartScriptUntilTheyAreReplacedAnyway(t *testing.T) {
	scripts := map[int][]string{1: slurm.BootConfigless().Args, 2: slurm.BootConfiglessPortable().Args}
	for from, to := range map[int]int{1: 2, 2: 1} {
		rehearse(t, nil, func(r *rehearsal) {
			// apply gives the group two nodes, as its scaler would, and returns their start script.
			apply := func(version int, image string) []string {
				file, err := config.Parse(fmt.Appendf(nil, `version: %d
run: lab
home: {url: "https://10.0.0.5:8443"}
providers: {here: {command: {program: [rent]}}}
systems: {s: {slurm: {mungeKeyFile: key}}}
groups: {cpu: {shape: {image: %s}, jobs: {max: 5, node: CPUs=1}}}`, version, image), filepath.Join(r.dir, fleettest.File))
				require.NoError(r.t, err)
				c := &Candidate{Fleet: &Fleet{File: file}}
				c.Past, err = pastOf(r.Controller, file)
				require.NoError(r.t, err)
				require.NoError(r.t, c.keepBoots())
				shape := c.Shape("lab")
				shape.Groups[0].Count, shape.Groups[0].Except = 3, []int{1}
				require.NoError(r.t, r.UpdateDesired(r.t.Context(), shape))
				time.Sleep(time.Hour)
				return shape.Groups[0].Boot.Args
			}
			assert.Equal(t, scripts[from], apply(from, "a"))
			before := r.machines()
			assert.Len(t, before, 2)
			assert.Equal(t, scripts[from], apply(to, "a"))
			assert.Equal(t, before, r.machines())
			assert.Equal(t, scripts[to], apply(to, "b"))
		})
	}
}
