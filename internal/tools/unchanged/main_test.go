package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	source  = "contrib/ec2/ec2.go"
	example = "contrib/ec2/example_test.go"
	goMod   = "contrib/ec2/go.mod"
	script  = "contrib/sshboot/start.sh"
	readme  = "contrib/ec2/README.md"

	providers = "azure command ec2 gce hetzner libvirt openstack vastai vsphere"
	contrib   = providers + " pgstore replicas kube"
	all       = contrib + " alerttest agents phonehome provisiond cluster page outage dbaas kubernetes operator runners sshfleet survive peers userbuild"
)

var files = map[string]string{
	source:  "//go:build linux\n\n// Package ec2 rents.\npackage ec2\n\nconst url = \"http://one\" // a remark\n",
	example: "package ec2\n\nfunc Example() {\n\t// Output:\n\t// one\n}\n",
	goMod:   "module m\n\nrequire (\n\tgithub.com/swactor/provisioning v0.1.0\n\tgithub.com/swactor/provisioning/contrib/sshboot v0.1.0\n\texample.com/sdk v1.0.0\n)\n",
	script:  "echo one\n",
	readme:  "one\n",
}

// A change is made to the repository in the current directory.
type change func() error

func write(name, text string) change {
	return func() error {
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			return err
		}
		return os.WriteFile(name, []byte(text), 0o644)
	}
}

func edit(name, from, to string) change {
	if !strings.Contains(files[name], from) {
		panic(name + " lacks " + from)
	}
	return write(name, strings.ReplaceAll(files[name], from, to))
}

func git(args ...string) change {
	return func() error {
		_, err := checkout(".").git(append([]string{"-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "maintenance.auto=false"}, args...)...)
		return err
	}
}

func apply(t *testing.T, changes ...change) {
	t.Helper()
	for _, c := range changes {
		if err := c(); err != nil {
			t.Fatal(err)
		}
	}
}

// enterRepository changes to a new repository that has files under the tag base.
func enterRepository(t *testing.T) {
	for _, variable := range os.Environ() { // in a git hook, these point to the real repository
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "GIT_") {
			t.Setenv(name, "")
			apply(t, func() error { return os.Unsetenv(name) })
		}
	}
	t.Setenv("GIT_CONFIG_GLOBAL", os.DevNull)
	t.Chdir(t.TempDir())
	for name, text := range files {
		apply(t, write(name, text))
	}
	apply(t, git("init"), git("add", "."), git("commit", "-m", "base"), git("tag", "base"))
}

// expectToRun checks that exactly the suites in want run, and that the log names the others.
func expectToRun(t *testing.T, since, want string) {
	t.Helper()
	var log strings.Builder
	skipped := checkout(".").skippable(since, &log)
	for _, s := range suites {
		skip := !slices.Contains(strings.Fields(want), s.name())
		if slices.Contains(skipped, s.name()) != skip || strings.Contains(log.String(), s.name()+": SKIPPING") != skip {
			t.Fatalf("skipped %v, but wanted to run %q:\n%s", skipped, want, &log)
		}
	}
}

func TestWhatCountsAsAChange(t *testing.T) {
	for name, c := range map[string]struct {
		change change
		run    string
	}{
		"Markdown":                 {edit(readme, "one", "two"), ""},
		"new Markdown":             {write("contrib/sshboot/NOTES.md", "one"), ""},
		"a longer comment":         {edit(source, "rents.", "rents\n// machines."), ""},
		"a deleted comment":        {edit(source, " // a remark", ""), ""},
		"our own versions":         {edit(goMod, "v0.1.0", "v0.0.0-20260101000000-0123456789ab"), ""},
		"the rest of the library":  {write("decide.go", "package provisioning"), ""},
		"a string with slashes":    {edit(source, "//one", "//two"), "ec2 phonehome"},
		"a build tag":              {edit(source, "linux", "unix"), "ec2 phonehome"},
		"a comment without an end": {edit(source, "// a remark", "/* a remark"), "ec2 phonehome"},
		"the output of an example": {edit(example, "one", "two"), "ec2 phonehome"},
		"the version of an SDK":    {edit(goMod, "v1.0.0", "v1.1.0"), "ec2 phonehome userbuild"},
		"a deleted file":           {git("rm", source), "ec2 phonehome"},
		"a renamed file":           {git("mv", source, "contrib/ec2/ec2_windows.go"), "ec2 phonehome"},
		"a new file":               {write("contrib/replicas/etcdtest/a b.go", "package etcdtest"), "replicas"},
		"the kit of providers":     {edit(script, "one", "two"), providers + " phonehome sshfleet"},
		"the mode of a script":     {func() error { return os.Chmod(script, 0o755) }, providers + " phonehome sshfleet"},
		"the kit of contrib":       {write("fakebackend/check.go", "package fakebackend"), contrib + " survive"},
		"the metrics":              {write("metrics/metrics.go", "package metrics"), "alerttest"},
		"a job system":             {write("agents/slurm/start.sh", "echo one"), "agents"},
		"a script of all machines": {write("internal/supervise/shell/files.sh", "echo one"), "agents phonehome cluster dbaas operator runners"},
		"provisiond":               {write("cmd/provisiond/internal/fleet/fleet.go", "package fleet"), "provisiond"},
		"a test of provisiond":     {write("cmd/provisiond/internal/fleet/fleet_test.go", "package fleet"), ""},
		"the data of such a test":  {write("cmd/provisiond/internal/fleet/testdata/a.yaml", "one"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			enterRepository(t)
			apply(t, c.change)
			expectToRun(t, "base", c.run)
			apply(t, git("add", "."), git("commit", "-m", "change"))
			expectToRun(t, "base", c.run)
		})
	}
}

func TestASuiteMayHaveALaterBaseline(t *testing.T) {
	enterRepository(t)
	apply(t, edit(source, "//one", "//two"), git("commit", "-a", "-m", "change"))
	expectToRun(t, "base\nec2=HEAD", "phonehome")
	apply(t, edit(source, "//one", "//three"))
	expectToRun(t, "base\nec2=HEAD", "ec2 phonehome")
}

func TestEverythingRunsWithoutTheHistory(t *testing.T) {
	enterRepository(t)
	expectToRun(t, "base", "")
	expectToRun(t, "0123abcd", all)
	expectToRun(t, "", all)
	apply(t, func() error { return os.RemoveAll(".git") })
	expectToRun(t, "base", all)
}

// Git accepts a path that matches nothing, so a kit that has moved would never count as changed.
func TestPathsExist(t *testing.T) {
	for _, s := range suites {
		for _, path := range append([]string{s.dir}, s.kit...) {
			if files, err := checkout("../../..").git("ls-files", strings.TrimPrefix(path, ":(exclude)")); files == "" {
				t.Errorf("%s matches no file: %v", path, err)
			}
		}
	}
}
