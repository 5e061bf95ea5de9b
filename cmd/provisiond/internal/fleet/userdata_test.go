package fleet

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/providers"
)

const firstScript, secondScript = "#!/bin/sh\necho first\n", "#!/bin/sh\necho second\n"

var withUserData = []string{"count: 3", "count: 3, userDataFile: setup.sh"}

// scripts returns the stored user data for the spec of each machine, without repeats.
func (r *rehearsal) scripts() map[string]int {
	counts := make(map[string]int)
	for _, boot := range r.boots() {
		counts[r.last.choices.site("here", "", nil).LabeledData["app"][boot.Env[providers.LabelVariable]]]++
	}
	return counts
}

func (r *rehearsal) storedChoices() string {
	for _, memo := range r.Memos(choicesMemo) {
		unpacked, err := gzip.NewReader(bytes.NewReader(memo.Value))
		require.NoError(r.t, err)
		text, err := io.ReadAll(unpacked)
		require.NoError(r.t, err)
		return string(text)
	}
	return ""
}

func TestChangedUserDataIsRolledOut(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		assert.NotContains(r.t, r.storedChoices(), "groups")
		assert.Regexp(r.t, "(?s)app: its user data changes, and is rolled out.*3 to replace", r.reload(withUserData...))
		assert.Equal(r.t, map[string]int{firstScript: 3}, r.scripts())
		assert.Contains(r.t, r.reload(), "The file has not changed")

		r.put("setup.sh", secondScript)
		assert.Contains(r.t, r.reload(), "is rolled out")
		assert.Equal(r.t, map[string]int{secondScript: 3}, r.scripts())
		r.reload()
		assert.NotContains(r.t, r.storedChoices(), "first", "no spec has that text any more")

		assert.Contains(r.t, r.reload(withUserData[1], withUserData[0]), "3 to replace")
		assert.Equal(r.t, map[string]int{"": 3}, r.scripts())
	})
}

func TestTakingUserDataBackReplacesNoOldMachine(t *testing.T) {
	takeOver(t, "userdata-1", func(r *rehearsal) {
		first := r.machines()
		r.reload()
		r.put("setup.sh", secondScript)
		r.reload("image: a", "image: bad")
		require.True(r.t, r.isHalted())
		assert.Equal(r.t, map[string]int{firstScript: 3}, r.scripts(), "the fallback keeps its text")
		r.put("setup.sh", firstScript)
		r.reload("image: bad", "image: a")
		assert.False(r.t, r.isHalted())
		assert.Equal(r.t, first, r.machines())
	})
}

// Version 1 has stored only a digest.
func TestUserDataThatWasEditedBeforeAnUpgradeReachesOnlyNewMachines(t *testing.T) {
	takeOver(t, "userdata-1", func(r *rehearsal) {
		first := r.machines()
		r.put("setup.sh", secondScript)
		assert.Contains(r.t, r.reload(), "This time only new machines get it")
		assert.Equal(r.t, first, r.machines())

		r.put("setup.sh", firstScript)
		assert.Contains(r.t, r.reload(), "3 to replace")
	})
}

// The machines have got the label of the second text under version 2, and then the third text under version 1.
func TestAGroupKeepsTheLabelOfItsUserData(t *testing.T) {
	takeOver(t, "userdata-relabeled", func(r *rehearsal) {
		labeled := r.machines()
		r.reload()
		assert.Equal(r.t, labeled, r.machines())

		r.put("setup.sh", secondScript) // whose digest is the label that now stands for the third text
		assert.Contains(r.t, r.reload(), "3 to replace")
		assert.Equal(r.t, map[string]int{secondScript: 3}, r.scripts())
	})
}

func TestATakeoverKeepsTheUserDataOfTheLeader(t *testing.T) {
	rehearse(t, withUserData, func(r *rehearsal) {
		first := r.machines()
		r.put("setup.sh", secondScript)
		r.keepsUserData = true
		r.reload()
		assert.Equal(r.t, first, r.machines())
		assert.Equal(r.t, map[string]int{firstScript: 3}, r.scripts())
		require.Len(r.t, r.last.editedUserData(), 1)
		assert.ErrorContains(r.t, r.last.editedUserData()[0].Err, "groups.app.userDataFile: differs from the user data that is in force")

		r.keepsUserData = false
		r.reload()
		assert.Equal(r.t, map[string]int{secondScript: 3}, r.scripts())
		assert.Empty(r.t, r.last.editedUserData())
	})
}

func TestChoicesFromBeforeAnEarlierReleaseRanAreIgnored(t *testing.T) {
	rehearse(t, withUserData, func(r *rehearsal) {
		stale := r.Memos(choicesMemo)
		r.put("setup.sh", secondScript)
		r.reload()
		require.NoError(r.t, r.SetMemos(r.t.Context(), stale...)) // as that release leaves them
		assert.NotContains(r.t, r.reload(), "user data changes")
	})
}

func TestAPlanNamesTheChangedUserDataOfAProvider(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		const says = "The user data of the provider here changes. Only new machines get it"
		first := r.machines()
		assert.Contains(r.t, r.reload("{local: {}}", "{local: {}, userDataFile: setup.sh}"), says)
		assert.NotContains(r.t, r.reload(), says)
		r.put("setup.sh", secondScript)
		assert.Contains(r.t, r.reload(), says)
		assert.Equal(r.t, first, r.machines())
	})
}

func TestUserDataThatTheStoreCannotTakeIsRefused(t *testing.T) {
	rehearse(t, withUserData, func(r *rehearsal) {
		var noise strings.Builder
		for noise.Len() < config.MaxSize-100 {
			noise.WriteString(rand.Text())
		}
		r.put("setup.sh", "#!/bin/sh\n#"+noise.String())
		_, err := r.last.Past.choose(r.last.File, false)
		assert.Regexp(r.t, "provisiond.yaml:4: groups: have 6.. KiB of user data.*put large things into the image", err)
	})
}

func TestAPlanSaysWhatBecomesOfADeployToAnEmptyQueueGroup(t *testing.T) {
	queue := []string{"count: 3", "jobs: {max: 3}", ", readyCommand: [probe]", "", "groups:", "systems: {q: {command: {survey: [echo, \"0\"]}}}\ngroups:"}
	rehearse(t, queue, func(r *rehearsal) {
		assert.NotContains(r.t, r.reload("max: 3", "max: 4"), "has no machine")
		assert.Contains(r.t, r.reload("image: a", "image: b"), "app has no machine, so it rents one to try the new spec")
		assert.Contains(r.t, r.reload("max: 4}", "max: 4}, userDataFile: setup.sh"), "app has no machine, so it rents one to try the new spec")
	})
}
