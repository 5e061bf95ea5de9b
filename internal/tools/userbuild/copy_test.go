// This file builds what the README offers to copy.

package userbuild

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// copyOut builds a copy of the example in dir, by the steps in examples/README.md.
func copyOut(t *testing.T, env []string, dir string) {
	service := t.TempDir()
	if err := os.CopyFS(service, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(service + "/go.mod"); err != nil {
		run(t, service, env, "go", "mod", "init", "example.com/service")
		run(t, service, env, "go", "get", repository+"@"+released)
	} else {
		run(t, dir, nil, "go", "mod", "download")
	}
	for _, r := range read(t, service+"/go.mod").Replace {
		run(t, service, env, "go", "mod", "edit", "-dropreplace", r.Old.Path)
	}
	run(t, service, env, "go", "build", "./...")
}

// runReadme runs the programs of the README and compares their output.
func runReadme(t *testing.T, env []string) {
	source := `package service
import ("context"; "fmt"; "log"; "time"; "` + repository + `"; "` + repository + `/fakebackend")
`
	examples := []string{"ExampleController", "Example_threeRoles"}
	for i, name := range examples {
		block := regexp.MustCompile("(?s)<!-- example: " + name + " -->\n```go\n(.*?)```").FindSubmatch(readFile(t, root+"/README.md"))
		if block == nil {
			t.Fatal("the README has no", name)
		}
		source += fmt.Sprintf("func Example_program%d() {\n%s}\n", i, block[1])
	}
	service := t.TempDir()
	write(t, service+"/readme_test.go", source)
	run(t, service, env, "go", "mod", "init", "example.com/service")
	run(t, service, env, "go", "get", repository+"@"+released)
	if out := run(t, service, env, "go", "test", "-v", "."); strings.Count(out, "--- PASS: Example") != len(examples) {
		t.Errorf("a program did not run:\n%s", out)
	}
}
