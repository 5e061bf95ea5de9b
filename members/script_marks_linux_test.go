//go:build scripts

package members

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// refuse keeps the script from creating a file, as a disk without free inodes does, until the result is called.
func (r *rig) refuse(file string) (makeRoom func()) {
	path := filepath.Join(r.dir, file)
	require.NoError(r.t, os.RemoveAll(path))
	require.NoError(r.t, os.Symlink("no/room", path))
	return func() {
		require.Contains(r.t, r.read("log"), file, "the script has tried to write it")
		require.NoError(r.t, os.Remove(path))
		r.next()
		r.next()
	}
}

func TestScript_NotesItsSecretsOnceTheDiskHasRoom(t *testing.T) {
	command := []string{"sh", "-c", `echo $$ >pid; echo "$TOKEN." >>starts; until test -e exit; do sleep 0.2; done`}
	eachShellWith(t, Commands{Command: command}, func(t *testing.T, r *rig) {
		r.eventually("it starts", func() bool { return r.linesOf("starts") == 1 })
		makeRoom := r.refuse(".secrets")
		r.restartWith("")
		r.eventually("it starts nonetheless", func() bool { return r.linesOf("starts") == 2 })
		makeRoom()

		r.answer("", true)
		pid := r.number(r.read("pid"))
		r.powerCycle()
		require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
		r.awaitCount("have=0-disk", 4)
		assert.Equal(t, "token.\ntoken.\n", r.read("starts"), "it must not start without its secret")
	})
}

func TestScript_NotesItsRoundOnceTheDiskHasRoom(t *testing.T) {
	eachShellWith(t, Commands{Command: rankOf(":")}, func(t *testing.T, r *rig) {
		makeRoom := r.refuse("..round")
		r.beginRound()
		r.answer(inRound, true)
		r.write("status", "0")
		r.await("cause", "exit")
		makeRoom()

		r.powerCycle()
		report := r.await("have", "0-disk")
		assert.Equal(t, "exit 1-a", report.Get("cause")+" "+report.Get("round"), "or finished work would run again")
	})
}
