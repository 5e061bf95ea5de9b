package fleet

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/members"
)

func TestTheUserDataIsPartOfTheVersionOfATask(t *testing.T) {
	rehearse(t, []string{"readyCommand: [probe]", "task: {}, userDataFile: setup.sh"}, func(r *rehearsal) {
		versionOfTask := func() string { return r.last.choices.versionOf(r.last.File.Groups[0]) }
		first := versionOfTask()
		r.put("setup.sh", secondScript)
		r.keepsUserData = true
		r.reload()
		assert.Equal(r.t, first, versionOfTask(), "a takeover may have an old copy")
		assert.Len(r.t, r.last.editedUserData(), 1)
		r.keepsUserData = false
		r.reload()
		assert.NotEqual(r.t, first, versionOfTask())
	})
}

func TestThePlanSaysWhatHappensToATask(t *testing.T) {
	const keys = "g: {count: 2, command: [a], task: {}}"
	task := fleettest.ParseGroups(t, keys).Groups[0]
	limited := fleettest.ParseGroups(t, strings.Replace(keys, "{}", "{maxDuration: 1h}", 1)).Groups[0]
	plain := fleettest.ParseGroups(t, "g: {count: 2, command: [a]}").Groups[0]
	ended := members.Result{Began: time.Unix(1, 0), Ended: true}
	for want, change := range map[string]taskChange{
		"^$":                                 {was: task, is: task, isSameWork: true, result: ended},
		"RUNS AGAIN.* new machines$":         {was: task, is: task},
		"RUNS AGAIN.*under way is stopped":   {was: task, is: task, hasMachines: true},
		"does not reach the machines":        {was: task, is: task, isSameWork: true, hasNewSpec: true},
		"also for the run that is under way": {was: task, is: limited, isSameWork: true},
		"has ended, and does not run again":  {is: task, result: ended},
		"becomes a task":                     {was: plain, is: task},
	} {
		assert.Regexp(t, want, strings.Join(change.sentences(), "\n"))
	}
}
