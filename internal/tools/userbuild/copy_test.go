// This file builds what the README offers to copy.

package userbuild

import (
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

// runReadme runs the first program of the README and compares its output.
func runReadme(t *testing.T, env []string) {
	block := regexp.MustCompile("(?s)<!-- example: ExampleController -->\n```go\n(.*?)```").FindSubmatch(readFile(t, root+"/README.md"))
	if block == nil {
		t.Fatal("the README has no ExampleController")
	}
	service := t.TempDir()
	write(t, service+"/readme_test.go", `package service
import ("context"; "fmt"; "log"; "`+repository+`"; "`+repository+`/fakebackend")
func Example() {
`+string(block[1])+"}\n")
	run(t, service, env, "go", "mod", "init", "example.com/service")
	run(t, service, env, "go", "get", repository+"@"+released)
	if out := run(t, service, env, "go", "test", "-v", "."); !strings.Contains(out, "--- PASS: Example") {
		t.Errorf("the program did not run:\n%s", out)
	}
}
