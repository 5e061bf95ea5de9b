// Release sets the versions at which the modules of this repository require each other.
//
//	release [-root dir] tag VERSION   require VERSION, commit, and tag the public modules
//	release [-root dir] pin COMMIT    require the pseudo-versions of a commit of main
//
// It uses no network and pushes nothing.
//
// # Making a release
//
// All modules share one version. In the checkout they find each other through replace lines, so a module can use new API of
// the root at once. A user's build ignores those lines and gets the versions in the require lines.
//
//  1. Give the version its heading in CHANGELOG.md, commit, and let CI and `make verify` pass on main.
//  2. Run `make release VERSION=v0.1.0`. It sets the require lines, commits them, and tags the modules.
//  3. Run the `git push --atomic` command that it prints. Never move a published tag: the checksum database remembers its
//     contents. Then run `gh workflow run release --ref v0.1.0`, which attaches the output of `make dist` to the release.
//  4. Record its fixtures and freeze its docs, as internal/test/compat/README.md says, and write it into .ci/baseline.
package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"log"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("release: ")
	root := flag.String("root", ".", "root `directory` of the repository")
	flag.Parse()
	command := map[string]func(*repository, string) error{"tag": tag, "pin": pin}[flag.Arg(0)]
	if command == nil || flag.NArg() != 2 {
		log.Fatal("usage: release [-root dir] tag VERSION | pin COMMIT")
	}
	r, err := open(*root)
	if err != nil {
		log.Fatal(err)
	}
	if err := command(r, flag.Arg(1)); err != nil {
		log.Fatal(err)
	}
}

// tag releases all public modules as version. One commit can carry all tags, because
// replace directives keep the modules out of each other's go.sum.
func tag(r *repository, version string) error {
	if err := checkRelease(r, version); err != nil {
		return err
	}
	versions := map[string]string{}
	var tags []string
	var transaction strings.Builder
	for _, m := range r.modules {
		if m.public() {
			versions[m.path()] = version
			tags = append(tags, m.tagPrefix()+version)
			fmt.Fprintf(&transaction, "create refs/tags/%s%s HEAD\n", m.tagPrefix(), version)
		}
	}
	changed, err := r.require(versions)
	if err != nil {
		return err
	}
	if changed {
		if _, err := r.git("commit", "--all", "--message", "release: "+version); err != nil {
			return fmt.Errorf("commit the changed go.mod files and try again: %w", err)
		}
	}
	if _, err := r.gitWithInput(transaction.String(), "update-ref", "--stdin"); err != nil { // all tags or none
		return err
	}
	fmt.Printf("Tagged %d modules. To publish them:\n\ngit push --atomic origin HEAD %s\n", len(tags), strings.Join(tags, " "))
	return nil
}

// checkRelease returns an error if the working tree cannot be released as version.
func checkRelease(r *repository, version string) error {
	if version == "" || semver.Canonical(version) != version || module.IsPseudoVersion(version) {
		return fmt.Errorf("version %q does not have the form v0.1.0 or v0.1.0-rc.1", version)
	}
	for _, m := range r.modules {
		if err := module.Check(m.path(), version); err != nil {
			return err
		}
		latest, err := r.latest(m)
		if err != nil {
			return err
		}
		if semver.Compare(version, latest) <= 0 {
			return fmt.Errorf("%s is not later than the tag %s%s", version, m.tagPrefix(), latest)
		}
	}
	status, err := r.git("status", "--porcelain")
	if err != nil {
		return err
	}
	if status != "" {
		return errors.New("the working tree has uncommitted changes:\n" + status)
	}
	return nil
}

// pin makes the modules require each other at a commit. The commit must be on main,
// because a rebase gives the commits of other branches new hashes.
func pin(r *repository, commit string) error {
	hash, err := r.git("rev-parse", "--verify", "--end-of-options", commit+"^{commit}")
	if err != nil {
		return err
	}
	for _, branch := range []string{"main", "HEAD"} {
		if _, err := r.git("merge-base", "--is-ancestor", hash, branch); err != nil {
			return fmt.Errorf("%s is not in the history of %s: %w", commit, branch, err)
		}
	}
	date, err := r.git("log", "-1", "--no-show-signature", "--format=%cI", hash)
	if err != nil {
		return err
	}
	committedAt, err := time.Parse(time.RFC3339, date)
	if err != nil {
		return err
	}
	versions := map[string]string{}
	for _, m := range r.modules {
		found, err := r.git("ls-tree", hash, m.name)
		if err != nil {
			return err
		}
		if found == "" {
			continue
		}
		base, err := r.latest(m, "--merged", hash, "--no-contains", hash)
		if err != nil {
			return err
		}
		tagged, err := r.latest(m, "--points-at", hash)
		if err != nil {
			return err
		}
		versions[m.path()] = cmp.Or(tagged, module.PseudoVersion(semver.Major(base), base, committedAt, hash[:12]))
	}
	if _, err := r.require(versions); err != nil {
		return err
	}
	// "go install" builds a command with the pinned modules, whereas every test uses those beside it.
	newer, err := r.git("diff", "--name-only", hash, "HEAD", "--", "*.go", ":!*_test.go", ":!cmd", ":!examples")
	if newer != "" {
		log.Printf("%d Go files have changed since %s, so go install may fail for cmd/provisiond; merge them into main, and pin again", len(strings.Fields(newer)), commit)
	}
	return err
}
