// This file tests which programs Manager.Resume lets the Spec replace.

package fleet

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
)

// withVersion changes the command of all groups.
func withVersion(groups clusters.Groups, version string) clusters.Groups {
	for _, g := range groups {
		g.Members.Program.Env = map[string]string{"VERSION": version}
	}
	return groups
}

// withCheck changes only the health check of all groups, which restarts no command.
func withCheck(groups clusters.Groups, argument string) clusters.Groups {
	for _, g := range groups {
		g.Members.Program.Health = []string{"check", argument}
	}
	return groups
}

// versions counts the machines of the cluster acme by the version with which they last started a command.
func (w world) versions(command string) map[string]int {
	last := make(map[provisioning.ExternalKey]string)
	for _, p := range w.Started(command) {
		last[p.Key] = p.Env["VERSION"]
	}
	counts := make(map[string]int)
	for key := range w.billed("acme") {
		counts[last[key]]++
	}
	return counts
}

// requireReason requires that the cluster acme has a reason after ten minutes.
func (w world) requireReason(reason condition.Reason) {
	w.T.Helper()
	time.Sleep(10 * time.Minute)
	c := w.get("acme").Condition
	require.Equal(w.T, reason, c.Reason, c.Message)
}

// resumeSoon requires that Resume succeeds within two minutes.
func (w world) resumeSoon() {
	w.T.Helper()
	began := time.Now()
	require.NoError(w.T, w.Resume(w.Process))
	require.Less(w.T, time.Since(began), 2*time.Minute)
}

func TestResumeConfirmsTheProgramsOfAClusterThatIsAdoptedInARollout(t *testing.T) {
	for command, groups := range map[string]func(int) clusters.Groups{"db": database, "web": web} {
		for _, age := range []time.Duration{0, 30 * time.Second} {
			t.Run(fmt.Sprint(command, " after ", age), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					w.Start()
					backup := w.Backup()
					w.reach(withVersion(groups(3), "1"), "acme")
					run, latest := w.get("acme").RunID, withVersion(groups(3), "2")
					require.NoError(t, w.Put("acme", latest))
					time.Sleep(age)
					w.Restore(backup)
					require.NoError(t, w.adopt("acme", run, latest))
					w.resumeSoon()
					time.Sleep(15 * time.Minute)
					c := w.get("acme").Condition
					require.Equal(t, condition.Ready, c.State, c.Message)
					require.Equal(t, map[string]int{"2": 3}, w.versions(command))
				})
			})
		}
	}
}

// resumeInSilence restores a backup of the cluster acme that has only the first of two programs, and resumes it with the latest.
// No machine is heard meanwhile, and they stay cut off.
func (w world) resumeInSilence(first, forgotten, latest clusters.Groups) {
	w.T.Helper()
	w.Start()
	w.reach(first, "acme")
	backup := w.Backup()
	w.reach(forgotten, "acme")
	w.Cut(func(provisioning.ExternalKey) bool { return true })
	w.Restore(backup)
	require.NoError(w.T, w.Put("acme", latest))
	w.resumeSoon()
}

func TestResumeConfirmsTheProgramsOfMachinesThatReportLater(t *testing.T) {
	for command, groups := range map[string]func(int) clusters.Groups{"db": database, "web": web} {
		for _, restarts := range []bool{false, true} {
			t.Run(fmt.Sprint(command, ", restart: ", restarts), func(t *testing.T) {
				play(t, func(t *testing.T, w world) {
					w.resumeInSilence(withVersion(groups(3), "1"), withVersion(groups(3), "2"), withVersion(groups(3), "3"))
					machines, heard := w.billed("acme"), make(keys)
					for _, slot := range w.get("acme").Controller.Billed() {
						if restarts {
							w.Start()
						}
						next := maps.Clone(heard)
						next[slot.Key] = true
						w.Cut(func(key provisioning.ExternalKey) bool { return !next[key] })
						heard = next
						time.Sleep(time.Minute)
					}
					w.requireReason(condition.Available)
					require.Equal(t, map[string]int{"3": 3}, w.versions(command))
					require.Equal(t, machines, w.billed("acme"))
				})
			})
		}
	}
}

func TestResumeConfirmsTheHooksOfMachinesThatReportLater(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		w.resumeInSilence(withCheck(web(3), "1"), withCheck(web(3), "2"), withCheck(web(3), "3"))
		w.Cut(nil)
		w.requireReason(condition.Available)
		require.Len(t, w.Started("web"), 3)
	})
}

// The second backup is made just after Resume, so it has all that Resume has stored.
func TestResumeConfirmsNoLaterProgram(t *testing.T) {
	for name, story := range map[string]struct {
		later   clusters.Groups
		version string
	}{
		"a command":      {withVersion(web(3), "4"), "4"},
		"a health check": {withCheck(withVersion(web(3), "3"), "4"), "3"},
		"a rollback":     {withVersion(web(3), "2"), "2"},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, w world) {
				w.resumeInSilence(withVersion(web(3), "1"), withVersion(web(3), "2"), withVersion(web(3), "3"))
				backup := w.Backup()
				w.Cut(nil)
				w.requireReason(condition.Available)
				w.reach(story.later, "acme")
				w.Restore(backup)
				w.requireReason(condition.UnknownProgram)
				require.Equal(t, map[string]int{story.version: 3}, w.versions("web"))
			})
		})
	}
}
