//go:build linux

package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// Each project reads a dot file, and lists its directory into a directory for results that git ignores.
func TestAProjectRunsWithTheKeysOfInitAndWithoutAChange(t *testing.T) {
	for interpreter, project := range map[string]struct {
		files           []string
		setup, command  string
		results, listed string
	}{
		"python3": {
			files: []string{".gitignore", ".venv/\n*.pem\nresults/*\n!.gitkeep\n", ".params", "42", "results/.gitkeep", "", ".venv/stale", "", "main.py", `import os
with open("results/model", "w") as model:
    print(open(".params").read(), *sorted(os.listdir()), file=model)
`},
			setup: "test ! -e .venv; python3 -m venv --without-pip .venv", command: "source .venv/bin/activate; python main.py &>results/log",
			results: "results", listed: ".gitignore .params .venv main.py notes results",
		},
		"node": {
			files: []string{".gitignore", "node_modules\n*.pem\n/dist\n", ".config/params.json", "42", "node_modules/stale/index.js", "", "main.js", `const fs = require("fs");
fs.writeFileSync("dist/model", [require("./.config/params.json"), ...fs.readdirSync(".").sort()].join(" ") + "\n");
`},
			setup: "mkdir -p dist/{js,css}", command: "set -o pipefail; node main.js |& tee dist/js/log",
			results: "dist", listed: ".config .gitignore dist main.js notes",
		},
	} {
		t.Run(interpreter, func(t *testing.T) {
			if _, err := exec.LookPath(interpreter); err != nil {
				t.Skip(err)
			}
			s := newSite(t)
			s.putAll(append(project.files, "notes", "committed\n", "aws.pem", "a key")...)
			fleettest.Shell(t, s.dir, "git init -q; git add -A; git commit -qm first; echo edited >notes; echo A=secret >.env")
			s.run("init", "task")
			s.remove("task/train.sh", "task")
			s.useOwnPorts()
			s.edit("count: 2", "count: 1")
			s.edit("files: task", "files: .")
			s.edit("result.txt", project.results)
			s.edit("command: ./train.sh", fmt.Sprintf("setup: git reset --hard || true; %s\n    command: %s", project.setup, project.command))
			assert.NotContains(t, s.run("check", "-strict"), "NOTE")

			stdout, _ := s.exits(0, "run", "-until-done")
			assert.Contains(t, stdout, "not a git repository")
			assert.Equal(t, []string{"42 " + project.listed}, s.lines("results/train/latest/0/"+project.results+"/model"))
			assert.Equal(t, " M notes\n", fleettest.Shell(t, s.dir, "git status --porcelain -uno"))
			assert.NotContains(t, fleettest.Shell(t, s.dir, "git add -An"), "provisiond.state")

			s.put("new.pem", "another key")
			_, stderr := s.exits(0, "run", "-until-done")
			assert.Contains(t, stderr, "nothing has run", "neither its outputs nor an ignored file is an edit")
		})
	}
}

func TestCheckCountsTheTimerAtVastAI(t *testing.T) {
	s := newSite(t)
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"success": true, "instances": []}`) }))
	defer api.Close()
	s.save(fmt.Appendf(nil, `version: 3
run: lab
home: {via: ssh}
providers: {vast: {vastai: {tokenFile: token, url: %q}}}
groups: {train: {shape: {image: a, maxPricePerHour: 1}, userDataFile: install, command: train, task: {maxDuration: 6h}}}`, api.URL))
	for size, fits := range map[int]bool{700: true, 900: false} {
		s.putAll("token", "test", "install", "#!/bin/sh\n"+strings.Repeat("#", size))
		out := s.run("check", "-strict")
		assert.Equal(t, fits, !strings.Contains(out, "train will get no machine at vast"), out)
	}
}

func TestOutputsAboveTheirLimitNameTheWayOut(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  job: {task: {outputs: results}, command: '! mkdir DIR/once || truncate -s 11G "$SWACTOR_OUTPUTS/big"'} # the drain may overtake the cancel
version: 3`)
	s.launch("run", "-until-done")
	s.await("the log names the key", func() bool { return strings.Contains(s.log(), "raise task.maxOutputsGB") })
	canceled := s.inBackground("cancel", "job")
	s.run("drain", "-force", "job-0")
	status, out := canceled()
	assert.Zero(t, status, out)
	s.awaitExit()
	assert.Empty(t, s.machines())
	assert.Equal(t, 1, strings.Count(s.log(), "raise task.maxOutputsGB"))
}
