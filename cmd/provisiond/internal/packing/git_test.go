package packing_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
	"github.com/swactor/provisioning/internal/format/checkout"
)

func TestGitignore(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, ".ci/run .ci/new .env dist/js/app dist/map lib/.rc lib/key new/key.pem new/main src/key.pem src/test.pem")
	fleettest.Shell(t, dir, `mkdir empty
		(cd lib; git init -q; echo key >.git/info/exclude; git add .; git commit -qm first)
		git init -q; printf '*.pem\r\ndist/\r\n' >.gitignore; git add -f .ci/run src/test.pem lib`)
	t.Setenv("GIT_INDEX_FILE", "of-a-hook")
	for patterns, want := range map[string]string{
		"":               ".ci .ci/run empty lib lib/.rc new new/main src src/test.pem",
		"* !src":         "src src/test.pem",
		"* !**/*.pem":    "src src/test.pem",
		"* !src/key.pem": "src src/key.pem",
		"* !dist/js":     "dist dist/js dist/js/app",
		"* !.env":        ".env",
	} {
		for _, rule := range []checkout.GitRule{checkout.GitWherePresent, checkout.GitRequired} {
			assert.Equal(t, want, shipped(t, packing.Source{Dir: dir, Git: rule, Ignore: strings.Fields(patterns)}), patterns)
		}
	}
	put(t, dir, "new/deep/main new/deep/dist/x")
	assert.Equal(t, "main", shipped(t, packing.Source{Dir: filepath.Join(dir, "new/deep"), Git: checkout.GitRequired}))
	below := packing.Source{Dir: filepath.Join(dir, "src"), Git: checkout.GitRequired}
	assert.Equal(t, "test.pem", shipped(t, below))
	below.Private = []string{filepath.Join(dir, "src/test.pem")}
	assert.Empty(t, shipped(t, below), "a secret stays even if git tracks it")

	released, err := packing.Pack(t.Context(), packing.Source{Dir: dir, Git: checkout.GitOff})
	require.NoError(t, err)
	kept, err := packing.Pack(t.Context(), packing.Source{Dir: dir, Git: checkout.GitWherePresent, Inherited: released.Digest()})
	require.NoError(t, err)
	assert.Equal(t, released.Digest(), kept.Digest())
	assert.Equal(t, []string{"dist", "lib/key", "new/deep/dist", "new/key.pem", "src/key.pem"}, kept.Exposed)
}

func TestByDefaultGitIsFollowedWhereverItHasASay(t *testing.T) {
	const inner = "(cd a/app/lib; git init -q; echo key >.gitignore)"
	for script, want := range map[string]string{
		"echo key >a/app/.gitignore":                           "key lib lib/key lib/main",
		"git init -q; echo key >.gitignore":                    "lib lib/main",
		"git init -q; echo app/ >.gitignore":                   "key lib lib/key lib/main",
		"git init -q; echo /a >.gitignore":                     "key lib lib/key lib/main",
		"git init -q; printf 'key\nlib\n' >.gitignore":         "",
		"cd a/app; git init -q; echo '*' >.gitignore":          "",
		"git init -q; echo app >.gitignore; git add -f a/*/l*": "lib lib/key lib/main",
		inner: "key lib lib/main",
		"git init -q; echo app >.gitignore; " + inner: "key lib lib/main",
	} {
		dir := t.TempDir()
		put(t, dir, "a/app/key a/app/lib/key a/app/lib/main")
		fleettest.Shell(t, dir, "ln -s a/app link; "+script)
		for _, name := range []string{"a/app", "link"} {
			assert.Equal(t, want, shipped(t, packing.Source{Dir: filepath.Join(dir, name), Git: checkout.GitWherePresent}), script)
		}
	}
}

func TestWithoutGitARepositoryShipsOnlyWhatAnEarlierReleaseHasDeployed(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "app/main")
	fleettest.Shell(t, dir, "git init -q app")
	t.Setenv("PATH", "")
	for _, name := range []string{".", "app"} {
		source := packing.Source{Dir: filepath.Join(dir, name), Git: checkout.GitOff}
		released, err := packing.Pack(t.Context(), source)
		require.NoError(t, err)
		source.Git, source.Inherited = checkout.GitWherePresent, released.Digest()
		assert.Contains(t, shipped(t, source), "main")
		put(t, source.Dir, "new")
		_, err = packing.Pack(t.Context(), source)
		assert.ErrorIs(t, err, checkout.ErrGit, name)
	}
}

func TestAnExactNameShipsAGitDirectoryWhole(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "lib/main lib/key.pem src/main src/key.pem")
	fleettest.Shell(t, dir, `for top in lib .; do (cd $top; git init -q; echo '*.pem' >.git/info/exclude; git add .; git commit -qm first); done`)
	ship := func(git checkout.GitRule, patterns string) string {
		return shipped(t, packing.Source{Dir: dir, Git: git, Ignore: strings.Fields(patterns)})
	}
	for _, name := range []string{".git", ".git/refs", "lib/.git"} {
		assert.Equal(t, ship(checkout.GitOff, "**/*.pem !"+name), ship(checkout.GitWherePresent, "!"+name), name)
	}
	assert.Contains(t, ship(checkout.GitWherePresent, "!.git"), ".git/HEAD")
	assert.NotContains(t, ship(checkout.GitWherePresent, "!.git .git/config"), ".git/config")
	assert.Equal(t, "lib lib/main src src/main", ship(checkout.GitWherePresent, "* !src !lib"))
	assert.NotContains(t, ship(checkout.GitWherePresent, "!.*"), ".git/config", "a wildcard names nothing")
}

func TestAnUpgradeKeepsAnArchiveWithAnEmptyGitDirectoryUntilAnEdit(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "main")
	fleettest.Shell(t, dir, "git init -q")
	source := packing.Source{Dir: dir, Git: checkout.GitRequired, Ignore: []string{"!.gi?"}} // this still gives what "!.git" gave
	released, err := packing.Pack(t.Context(), source)
	require.NoError(t, err)
	source.Ignore, source.Inherited = []string{"!.git"}, released.Digest()
	assert.NotContains(t, shipped(t, source), ".git/HEAD")
	put(t, dir, "new")
	assert.Contains(t, shipped(t, source), ".git/HEAD")
}

func TestNothingIsShippedIfGitCannotAnswer(t *testing.T) {
	for script, want := range map[string]string{
		"touch a/app/.gitignore":             "is in no repository",
		"git init -q; echo app >.gitignore":  "ignores the whole directory",
		"git init -q; echo a >.gitignore":    "ignores the whole directory",
		"git init -q; echo junk >.git/index": "exit status 128",
	} {
		dir := t.TempDir()
		put(t, dir, "a/app/key")
		source := packing.Source{Dir: filepath.Join(dir, "a/app"), Git: checkout.GitRequired}
		require.Equal(t, "key", shipped(t, source), "there is nothing to follow")
		fleettest.Shell(t, dir, script)
		_, err := packing.Pack(t.Context(), source)
		assert.ErrorIs(t, err, checkout.ErrGit, script)
		assert.ErrorContains(t, err, want, script)
	}
}
