// This file checks that the keys of 029b608a keep their meaning, and the programs that use them their digests.

package compat

import (
	"os/exec"
	"strings"
	"testing"
)

// optionDigests are in the stores and on the machines of 029b608a. Like pinnedDigests, they must never change.
var optionDigests = map[string]string{
	"memo/members//programs/web/state": `"known":\["1dd1cf93787afefd","2eb6a4d0bc6ff433"\]`,
	"memo/members//programs/db/state":  `"known":\["d31fa1ddf4ecfba6","fc51cf2428f2fb11"\]`,
	"memo/members/render/task":         `"version":"33f286fca3c31916"`,
	"shape":                            `"AGENTS_FILES":"b58bab590d2b0d56ab651e42759b477616554309440b348134d31e7e01ebad76"`,
}

func TestOptions(t *testing.T) { compareDigests(t, "options", writeRepository, optionDigests) }

// writeRepository makes a directory with a dot file that git tracks, one that it does not, and a file that it ignores.
func writeRepository(l *lab) {
	for name := range strings.FieldsSeq("page .tracked .untracked debug.log") {
		l.write("app/"+name, name)
	}
	l.write("app/.gitignore", "*.log\n")
	git := exec.Command("sh", "-ec", "git init -q; git add page .tracked")
	git.Dir = l.dir + "/app"
	git.Env = l.env
	out, err := git.CombinedOutput()
	if err != nil {
		l.t.Fatalf("git: %v\n%s", err, out)
	}
}
