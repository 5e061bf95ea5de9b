package fleet

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/slurm"
)

// supervised returns how many machines are.
func (r *rehearsal) supervised() (n int) {
	for _, boot := range r.boots() {
		if slices.Contains(boot.Args, "swactor-members") {
			n++
		}
	}
	return n
}

// halts returns the failures that have halted the rollout of each group.
func (r *rehearsal) halts() (halts []int) {
	for _, g := range r.Status().Groups {
		halts = append(halts, g.Halted)
	}
	return halts
}

// withEarlierDefaults spells out the defaults that release b6ea7df5 has stored, and that a controller now applies by itself.
func withEarlierDefaults(shape provisioning.ClusterShape) provisioning.ClusterShape {
	for i, g := range shape.Groups {
		shape.Groups[i].Rollout.HaltAfter = cmp.Or(g.Rollout.HaltAfter, 3)
		shape.Groups[i].Health.ToleranceSeconds = cmp.Or(g.Health.ToleranceSeconds, 600)
	}
	return shape
}

func TestAnUpgradeChangesNoSpecAndReplacesNoMachine(t *testing.T) {
	entries, err := os.ReadDir(recordings)
	require.NoError(t, err)
	require.NotEmpty(t, entries)
	for _, entry := range entries {
		takeOver(t, strings.TrimSuffix(entry.Name(), ".json.gz"), func(r *rehearsal) {
			machines, shape, halts := r.machines(), r.Shape(), r.halts()
			require.NotEmpty(r.t, machines)
			shape.Generation++ // the shape loses the defaults that the earlier release has written into it
			for range 2 {      // the second start finds what this release has stored
				r.reload()
				assert.Equal(r.t, shape, withEarlierDefaults(r.Shape()))
				assert.Equal(r.t, machines, r.machines())
				assert.Equal(r.t, halts, r.halts())
			}
		})
	}
}

// no-cluster.json has the shape that the release before the keys of a cluster has made of this file.
func TestAFileWithoutTheClusterKeysKeepsItsShape(t *testing.T) {
	want, err := os.ReadFile("testdata/no-cluster.json")
	require.NoError(t, err)
	takeOver(t, "no-cluster", func(r *rehearsal) {
		r.reload()
		shape := r.last.Shape("lab")
		for i, g := range shape.Groups {
			shape.Groups[i].Rollout = r.Shape().Group(g.GroupID).Rollout // the controller has added the surge
		}
		got, err := json.MarshalIndent(withEarlierDefaults(shape), "", "  ")
		require.NoError(r.t, err)
		assert.Equal(r.t, string(want), string(got)+"\n")
	})
}

// supervisedIn has how many of three machines each recorded version of the file has supervised.
var supervisedIn = map[int]int{1: 0, 2: 3}

func TestAGroupKeepsItsBootUntilItsSpecChanges(t *testing.T) {
	for version, before := range supervisedIn {
		takeOver(t, fmt.Sprint("version-", version), func(r *rehearsal) {
			first := r.machines()
			require.Equal(r.t, before, r.supervised())
			assert.Contains(r.t, r.reload(), "app keeps the boot of its machines")
			assert.Regexp(r.t, "(?s)app keeps the boot of its machines.*No machine that exists now is replaced", r.reload(fmt.Sprint("version: ", version), "version: 3"))
			r.reload("count: 3", "count: 4, rollout: {surge: 2}, health: {toleranceSeconds: 1h}")
			r.reload("count: 4", "count: 3")
			assert.Equal(r.t, first, r.machines())
			assert.Equal(r.t, before, r.supervised())

			assert.NotContains(r.t, r.reload("image: a", "image: b"), "keeps the boot")
			assert.Equal(r.t, 3, r.supervised())
			r.reload()
			assert.Empty(r.t, r.last.carried.files, "nothing needs the earlier file any more")
		})
	}
}

func TestAHaltGoesBackToTheBootThatWorked(t *testing.T) {
	for version, before := range supervisedIn {
		story := func(r *rehearsal) {
			require.True(r.t, r.isHalted())
			r.reload()
			require.True(r.t, r.isHalted())
			lost := r.machines()[0]
			r.Lost(lost.Token(), "it is switched off")
			time.Sleep(time.Hour)
			repaired := r.machines()
			require.Len(r.t, repaired, 3)
			require.NotContains(r.t, repaired, lost)
			assert.Equal(r.t, before, r.supervised())

			r.reload("image: bad", "image: a")
			assert.Equal(r.t, repaired, r.machines(), "taking the change back replaces nothing")
		}
		takeOver(t, fmt.Sprint("halted-", version), story)
		takeOver(t, fmt.Sprint("version-", version), func(r *rehearsal) {
			r.reload("image: a", "image: bad")
			story(r)
		})
	}
}

func TestAGroupWithoutMachinesTakesTheBootOfANewOne(t *testing.T) {
	takeOver(t, "version-1", func(r *rehearsal) {
		r.reload("count: 3", "count: 0")
		r.reload("count: 0", "count: 3")
		assert.Equal(r.t, 3, r.supervised())
	})
}

func TestSecretsEndAnUnsupervisedBoot(t *testing.T) {
	takeOver(t, "version-1", func(r *rehearsal) {
		r.reload("count: 3", "count: 3, secretFiles: {TOKEN: token}")
		assert.Equal(r.t, 3, r.supervised())
	})
}

func TestNodesOfSlurmKeepTheirStartScriptUntilTheyAreReplacedAnyway(t *testing.T) {
	takeOver(t, "slurm-1", func(r *rehearsal) {
		before, script := r.machines(), slurm.BootConfiglessPortable().Args
		require.Len(r.t, before, 2)
		require.NotEqual(r.t, script, r.boots()[0].Args)
		assert.Contains(r.t, r.reload("max: 5", "max: 6"), "it has the start script of an earlier release")
		assert.Equal(r.t, before, r.machines())
		r.reload("image: a", "image: b")
		assert.Equal(r.t, script, r.boots()[0].Args)
	})
}

func TestAFileWithMistakesRunsUntilItIsEdited(t *testing.T) {
	const mistake = "groups.app.env.SWACTOR_INDEX: is set by the service"
	takeOver(t, "mistakes-1", func(r *rehearsal) {
		r.reload()
		assert.Contains(r.t, fmt.Sprint(r.last.File.Warnings()), mistake)
		require.NoError(r.t, r.last.addKeeper(nil))

		r.text += "\n# an edit"
		_, err := r.load()
		assert.ErrorIs(r.t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(r.t, err, mistake)
		r.reload("SWACTOR_INDEX", "MY_INDEX")
		assert.NotContains(r.t, fmt.Sprint(r.last.File.Warnings()), "env")
	})
}
