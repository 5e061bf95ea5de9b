// This file runs make release and make pin in a scratch repository.

package userbuild

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// scratch returns a new repository whose only commit holds the working tree.
func scratch(t *testing.T) string {
	for _, name := range strings.Fields(run(t, root, nil, "git", "rev-parse", "--local-env-vars")) {
		t.Setenv(name, "") // in a git hook, these point to the real repository
		if err := os.Unsetenv(name); err != nil {
			t.Fatal(err)
		}
	}
	config, dir := filepath.Join(t.TempDir(), "config"), t.TempDir()
	write(t, config, "[user]\nname = test\nemail = test@example.com\n[maintenance]\nauto = false\n"+
		"[url \"file://"+dir+"\"]\ninsteadOf = https://"+repository+"\n")
	t.Setenv("GIT_CONFIG_GLOBAL", config)
	t.Setenv("GIT_ALLOW_PROTOCOL", "file")
	run(t, dir, nil, "git", "init", "--initial-branch=main")
	run(t, root, nil, "git", "--git-dir="+dir+"/.git", "--work-tree=.", "add", "--all")
	run(t, dir, nil, "git", "commit", "--message=working tree")
	run(t, dir, nil, "git", "reset", "--hard")
	return dir
}

func TestReleaseAndPin(t *testing.T) {
	if testing.Short() {
		t.Skip("it releases and pins every module; make verify runs it")
	}
	dir := scratch(t)
	git := func(args ...string) string { return run(t, dir, nil, "git", args...) }
	refuses := func(target, variable, reason string) {
		t.Helper()
		before := git("show-ref") + git("diff")
		out, err := exec.Command("make", "-C", dir, target, variable).CombinedOutput()
		if err == nil || !strings.Contains(string(out), reason) {
			t.Errorf("make %s %s: got %v, want %q:\n%s", target, variable, err, reason, out)
		}
		if git("show-ref")+git("diff") != before {
			t.Errorf("make %s %s changed the repository", target, variable)
		}
	}
	pins := func() {
		t.Helper()
		run(t, dir, nil, "make", "pin")
		for _, r := range read(t, dir+"/contrib/hetzner/go.mod").Require {
			if strings.HasPrefix(r.Mod.Path, repository) {
				want := run(t, t.TempDir(), userEnv(t, t.TempDir(), repository), "go", "list", "-m", r.Mod.Path+"@main")
				if !strings.HasSuffix(want, " "+r.Mod.Version+"\n") {
					t.Errorf("pinned %s, but go resolves main to %s", r.Mod, want)
				}
			}
		}
	}
	refuses("release", "VERSION=", "does not have the form")
	refuses("release", "VERSION=v0.1", "does not have the form")
	refuses("release", "VERSION=v2.0.0", "should be v0 or v1")
	pins()
	refuses("release", "VERSION=v0.1.0", "uncommitted")
	git("commit", "--all", "--message=pin")
	out := run(t, dir, nil, "make", "release", "VERSION=v0.1.0")
	if _, after, _ := strings.Cut(out, "contrib/sshboot/v0.1.0"); !strings.Contains(out, "HEAD v0.1.0 ") || !strings.Contains(after, "contrib/ec2/v0.1.0") {
		t.Errorf("tags are not in dependency order:\n%s", out)
	}
	refuses("release", "VERSION=v0.1.0", "not later")
	git("commit", "--allow-empty", "--message=later")
	pins()
	git("switch", "--create", "topic")
	git("commit", "--all", "--message=pin")
	refuses("pin", "COMMIT=topic", "not in the history of main")
}
