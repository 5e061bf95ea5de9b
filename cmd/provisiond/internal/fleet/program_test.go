package fleet

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/members"
)

// program returns what the keeper would get for the group.
func (r *rehearsal) program() *members.Program {
	return r.last.choices.withProgram(r.last.File.Groups[0]).Program
}

func TestAGroupOfAnEarlierReleaseIsReplacedOneLastTime(t *testing.T) {
	for _, name := range []string{"version-1", "version-2"} {
		takeOver(t, name, func(r *rehearsal) {
			first := r.machines()
			assert.Contains(r.t, r.reload(), "app keeps the boot of its machines")
			r.reload("image: a", "image: bad")
			r.reload("image: bad", "image: a")
			assert.Equal(r.t, first, r.machines())

			assert.Regexp(r.t, "(?s)one last time.*3 to replace", r.reload("[serve]", "[serve, v2]"))
			second := r.machines()
			assert.Regexp(r.t, "changes in command, env. Its 3 commands RESTART in place, .*one at a time", r.reload("v2]", "v3], env: {A: b}"))
			assert.Contains(r.t, r.reload("[probe]", "[test]"), "changes in readyCommand. No command restarts")
			assert.Equal(r.t, second, r.machines())
			assert.Contains(r.t, r.reload("A: b", "PHONEHOME_USER: app"), "3 to replace")
		})
	}
}

func TestAGroupKeepsItsProgramWhenItGivesUpChangesInPlace(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		first, program := r.machines(), r.program()
		assert.Contains(r.t, r.reload("count: 3", "count: 3, inPlace: false"), "app keeps the boot of its machines")
		r.reload("image: a", "image: bad", "[serve]", "[other]")
		assert.NotNil(r.t, r.program(), "a halt rents machines with the bare boot")
		r.reload("image: bad", "image: a", "[other]", "[serve]")
		assert.Equal(r.t, first, r.machines())
		assert.Equal(r.t, program, r.program())

		assert.Contains(r.t, r.reload("[serve]", "[other]"), "3 to replace")
		r.reload()
		assert.Empty(r.t, r.last.choices.Programs)
		assert.Contains(r.t, r.boots()[0].Args, "other")
	})
}

func TestAQuorumKeepsItsOldBootUntilItsImageChanges(t *testing.T) {
	takeOver(t, "quorum-2", func(r *rehearsal) {
		first := r.machines()
		assert.NotContains(r.t, r.reload(), "RESTART")
		assert.Regexp(r.t, "(?s)which its program overrides.*RESTART", r.reload("A: b", "C: d"))
		program := r.program()
		assert.Equal(r.t, []string{"env", "-u", "A", "serve"}, program.Command)
		assert.Equal(r.t, first, r.machines())

		r.reload("image: a", "image: b")
		r.reload()
		assert.True(r.t, isBare(r.boots()[0].Args))
		assert.Equal(r.t, program, r.program(), "the end of the old boot restarts nothing")
	})
}

func TestADirectoryIsReadOnlyOnRequest(t *testing.T) {
	rehearse(t, []string{"count: 3", "count: 3, files: ., inPlace: false, secretFiles: {KEY: old}"}, func(r *rehearsal) {
		first := r.machines()
		r.put("old", "a secret")
		r.put("notes", "1")
		assert.Regexp(r.t, "(?s)differs from the files in force, in notes[.].*left out of its files: old", r.reload("count: 3", "count: 3, drainTimeout: 2h"))
		r.reads = []provisioning.NodeGroupID{"other"}
		r.reload("KEY: old", "KEY: new")
		r.reload()
		assert.Equal(r.t, first, r.machines())

		r.reads = []provisioning.NodeGroupID{"app"}
		assert.Regexp(r.t, "(?s)with changes in notes[.].*3 to replace", r.reload(), "the former secret stays at home")
		r.reads = nil
		r.put("notes", "2")
		assert.Contains(r.t, r.reload("[serve]", "[other]"), "its program changes in command, files")

		r.reload("app:", "other:")
		assert.NotEmpty(r.t, r.Memos(archive.Prefix("app")))
		r.reload()
		assert.Empty(r.t, r.Memos(archive.Prefix("app")), "its machines are gone")
	})
}

func TestFilesFollowGitUnlessTheFileSaysOtherwise(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		fleettest.Shell(r.t, r.dir, "git init -q; mkdir app; touch app/main app/key app/late; echo key >.git/info/exclude")
		assert.Contains(r.t, r.reload("count: 3", "count: 3, files: app"), "left out of its files: key (ignored by git)")
		assert.Contains(r.t, r.reload("files: app", "files: app, gitignore: false"), "with changes in key.")
		assert.Contains(r.t, r.reload(", gitignore: false", ""), "with changes in key.")

		// Without git, the directory would still give the archive in force. That must not pass for one of an earlier release.
		r.reads = []provisioning.NodeGroupID{"app"}
		fleettest.Shell(r.t, r.dir, "rm app/key; echo late >.git/info/exclude")
		assert.Contains(r.t, r.reload(), "with changes in late.")
	})
}

func TestAnArchiveOfAnEarlierReleaseKeepsWhatGitIgnoresUntilAnEdit(t *testing.T) {
	rehearse(t, nil, func(r *rehearsal) {
		fleettest.Shell(r.t, r.dir, "mkdir app; touch app/main app/key")
		r.reload("count: 3", "count: 3, files: app")
		past, err := pastOf(r.Controller, r.last.File)
		require.NoError(r.t, err)
		released := past.choices.Programs["app"]
		released.Git = ""
		past.choices.Programs["app"] = released
		require.NoError(r.t, r.SetMemos(r.t.Context(), past.choices.memo(past.choices.File)))
		fleettest.Shell(r.t, r.dir, "git init -q; echo key >.gitignore")

		const exposed = "have what git ignores until the next edit: key."
		assert.Contains(r.t, r.reload(), exposed)
		r.reads = []provisioning.NodeGroupID{"app"}
		for range 2 {
			assert.Regexp(r.t, "(?s)its files have not changed.*"+exposed, r.reload())
		}
		r.put("app/main", "edited")
		plan := r.reload()
		assert.Contains(r.t, plan, "key (ignored by git)")
		assert.NotContains(r.t, plan, exposed)
	})
}
