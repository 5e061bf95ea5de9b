// Package userbuild tests the modules under contrib as dependencies of a service.
package userbuild

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/zip"
)

const (
	root       = "../../.."
	repository = "github.com/swactor/provisioning"
	released   = "v0.1.0" // the version under which the modules of contrib are served
)

// TestUserBuild releases the working tree in a scratch repository and uses the release
// without replace directives, from module zips and from git. It builds the example of
// each module under contrib, and runs it unless it needs an account. With -short it only
// uses git, for the README's program, one provider and provisiond.
func TestUserBuild(t *testing.T) {
	dir, proxy := scratch(t), t.TempDir()
	run(t, dir, nil, "make", "release", "VERSION="+released)
	for _, tag := range strings.Fields(run(t, dir, nil, "git", "tag")) {
		serve(t, proxy, dir, module.Version{Path: strings.TrimSuffix(repository+"/"+tag, "/"+released), Version: released})
	}
	files, err := filepath.Glob(dir + "/contrib/*/go.mod")
	if err != nil || len(files) == 0 {
		t.Fatal("no modules under contrib", err)
	}
	t.Run("git", func(t *testing.T) {
		env := userEnv(t, t.TempDir(), repository)
		runReadme(t, env)
		build(t, env, dir+"/contrib/hetzner") // requires a sibling too
		install(t, env, dir+"/cmd/provisiond")
	})
	if testing.Short() {
		return
	}
	env := userEnv(t, proxy, "none")
	t.Run("README", func(t *testing.T) { runReadme(t, env) })
	for _, name := range []string{"host", "processes", "dbaas", "kubernetes", "operator", "sshfleet", "runners"} {
		t.Run(name, func(t *testing.T) { copyOut(t, env, dir+"/examples/"+name) })
	}
	for _, file := range files {
		t.Run(filepath.Base(filepath.Dir(file)), func(t *testing.T) { build(t, env, filepath.Dir(file)) })
	}
}

// userEnv returns the environment of a user with an empty module cache. Modules that match
// the pattern fromGit come from git, and all others from proxy or from our module cache.
func userEnv(t *testing.T, proxy, fromGit string) []string {
	cache := strings.TrimSpace(run(t, root, nil, "go", "env", "GOMODCACHE"))
	return []string{"GOPROXY=file://" + proxy + ",file://" + cache + "/cache/download", "GONOPROXY=" + fromGit, "GOSUMDB=off", "GOWORK=off",
		"AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test", // no example may find a real account
		"GOMODCACHE=" + t.TempDir(), "GOFLAGS=-mod=mod -modcacherw -trimpath -ldflags=-w -vet=off"} // -trimpath, or the build cache would not know the packages again
}

// TestRequiredVersion checks that the modules under cmd, contrib and examples require a version of the
// root module that exists. Replace directives hide a version that does not.
func TestRequiredVersion(t *testing.T) {
	if out, err := exec.Command("git", "rev-parse", "--is-shallow-repository").Output(); err != nil || string(out) != "false\n" {
		t.Skip("needs a git repository with its whole history")
	}
	commits := strings.Fields(run(t, root, []string{"TZ=UTC"}, "git", "log", "--abbrev=12", "--date=format-local:%Y%m%d%H%M%S", "--format=%cd-%h"))
	versions := append(commits, strings.Fields(run(t, root, nil, "git", "tag", "--merged"))...)
	files, err := filepath.Glob(root + "/*/*/go.mod")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if strings.HasPrefix(file, root+"/internal/") {
			continue
		}
		for _, r := range read(t, file).Require {
			version := r.Mod.Version
			if module.IsPseudoVersion(version) {
				version = version[len(version)-len(commits[0]):]
			}
			if r.Mod.Path == repository && !slices.Contains(versions, version) {
				t.Errorf("%s requires %s, which is no tag or commit of this branch. Run make pin.", file, r.Mod)
			}
		}
	}
}

// build tests a service that consists of the example in dir.
func build(t *testing.T, env []string, dir string) {
	mod := read(t, filepath.Join(dir, "go.mod"))
	path, service := mod.Module.Mod.Path, t.TempDir()
	example := string(readFile(t, filepath.Join(dir, "example_test.go")))
	write(t, filepath.Join(service, "example_test.go"), example)
	write(t, filepath.Join(service, "go.mod"), fmt.Sprintf("module example.com/service\n\ngo %s\n\nrequire %s %s\n", mod.Go.Version, path, released))

	run(t, dir, nil, "go", "mod", "download") // other modules come from the module cache
	if out := run(t, service, env, "go", "test", "-v", "."); strings.Contains(example, "// Output:") && !strings.Contains(out, "--- PASS: Example") {
		t.Errorf("no example ran:\n%s", out)
	}

	// The go command adds requirements that are missing.
	listed := map[string]bool{path: true}
	for _, r := range mod.Require {
		listed[r.Mod.Path] = true
	}
	for _, r := range read(t, filepath.Join(service, "go.mod")).Require {
		if !listed[r.Mod.Path] {
			t.Errorf("%s does not require %s, but needs it", path, r.Mod.Path)
		}
	}
	// The go command allows imports from internal, because the paths of both modules
	// begin alike.
	packages := run(t, service, env, "go", "list", "-f", `{{.Name}}{{"\n"}}{{join .Imports "\n"}}`, path+"/...")
	ofTests := run(t, service, env, "go", "list", "-f", `{{join .TestImports "\n"}}{{"\n"}}{{join .XTestImports "\n"}}`, path+"/...")
	// The tests of all providers share one list of answers. No user's program is built with it.
	isSharedList := func(name string) bool { return name == repository+"/internal/test/answers" }
	for _, name := range slices.Concat(strings.Fields(packages), slices.DeleteFunc(strings.Fields(ofTests), isSharedList)) {
		if name == "main" {
			t.Errorf("%s has a command, but go install refuses modules with replace directives", path)
		}
		if strings.HasPrefix(name, repository+"/internal/") {
			t.Errorf("%s imports %s", path, name)
		}
	}
}

// install installs provisiond as a user does, outside the checkout, and lets it write and check its first file.
func install(t *testing.T, env []string, dir string) {
	// Other modules come from the module cache. In a workspace, go mod download would also fetch all those that nothing imports.
	run(t, dir, nil, "go", "mod", "graph")
	run(t, dir, nil, "go", "list", "-deps", ".")
	home := t.TempDir()
	run(t, home, append(env, "GOBIN="+home), "go", "install", repository+"/cmd/provisiond@"+released)
	run(t, home, nil, home+"/provisiond", "init")
	run(t, home, nil, home+"/provisiond", "check")
}

// serve adds a module of this repository to the proxy, in the layout of
// https://go.dev/ref/mod#goproxy-protocol.
func serve(t *testing.T, proxy, checkout string, m module.Version) {
	dir := checkout + strings.TrimPrefix(m.Path, repository)
	base := filepath.Join(proxy, m.Path, "@v", m.Version)
	if err := os.MkdirAll(filepath.Dir(base), 0o777); err != nil {
		t.Fatal(err)
	}
	write(t, base+".info", fmt.Sprintf(`{"Version":%q}`, m.Version))
	write(t, base+".mod", string(readFile(t, dir+"/go.mod")))
	archive, err := os.Create(base + ".zip")
	if err != nil {
		t.Fatal(err)
	}
	if err := zip.CreateFromDir(archive, m, dir); err != nil {
		t.Fatal(err)
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

func read(t *testing.T, file string) *modfile.File {
	t.Helper()
	mod, err := modfile.Parse(file, readFile(t, file), nil)
	if err != nil {
		t.Fatal(err)
	}
	return mod
}

func readFile(t *testing.T, file string) []byte {
	t.Helper()
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o666); err != nil {
		t.Fatal(err)
	}
}
