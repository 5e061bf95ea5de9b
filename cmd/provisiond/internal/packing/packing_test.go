package packing_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/internal/format/checkout"
)

func put(t *testing.T, dir, names string) {
	for name := range strings.FieldsSeq(names) {
		require.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
}

// shipped returns the names in an archive, with blanks between them.
func shipped(t *testing.T, s packing.Source) string {
	packed, err := packing.Pack(t.Context(), s)
	require.NoError(t, err)
	var names []string
	require.NoError(t, fs.WalkDir(packed.Archive, ".", func(name string, _ fs.DirEntry, err error) error {
		names = append(names, name)
		return err
	}))
	return strings.Join(names[1:], " ")
}

func TestIgnore(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, ".env .git/refs/x.py .config/app .config/key a.log src/.env src/__pycache__/x src/b.log src/x.py")
	for patterns, want := range map[string]string{
		"":                   "a.log src src/b.log src/x.py",
		"*.log":              "src src/b.log src/x.py",
		"**/*.log":           "src src/x.py",
		"/src/":              "a.log",
		"src !.env":          ".env a.log",
		"* !src":             "src src/b.log src/x.py",
		"* !**/*.py":         "src src/x.py",
		"* !**/.env":         ".env src src/.env",
		"* !.config/app":     ".config .config/app",
		"* !.config **/key":  ".config .config/app",
		"* !src/__pycache__": "src src/__pycache__ src/__pycache__/x",
	} {
		assert.Equal(t, want, shipped(t, packing.Source{Dir: dir, Git: checkout.GitOff, Ignore: strings.Fields(patterns)}), patterns)
	}
	for _, pattern := range []string{"", "!", "[", "![z-a]", "a\nb"} {
		assert.Error(t, packing.CheckPattern(pattern), pattern)
	}
}

func TestNoSecretIsShippedUnasked(t *testing.T) {
	dir := t.TempDir()
	file, err := config.Parse([]byte(`version: 3
run: lab
home: {url: "https://10.0.0.5:8443"}
page: {passwordFile: password}
store: {postgresFile: database}
providers: {cloud: {hetzner: {tokenFile: link}}}
groups:
  app: {count: 1, command: [a], shape: {image: a, instanceType: b}, files: ., ignore: ["!**", "!password"]}
  job: {count: 1, command: [a], shape: {image: a, instanceType: b}, secretFiles: {KEY: src/key}, task: {outputs: out/all, maxDuration: 1h}}
`), filepath.Join(dir, "lab.yaml"))
	require.NoError(t, err)
	put(t, dir, `src/main src/key .env lab.yaml lab.yaml~ link.bak lab.state/socket password database target google.json service.log
		monday/identity.pem monday/store.db out/all/job/latest/0/model`)
	require.NoError(t, os.Symlink("target", filepath.Join(dir, "link")))
	require.NoError(t, os.Link(filepath.Join(dir, "database"), filepath.Join(dir, "hard-link")))
	for name, content := range map[string]string{"target": "a-secret", "src/copy": "a-secret", "src/main": "the code"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600))
	}
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", filepath.Join(dir, "google.json"))
	log, err := os.Open(filepath.Join(dir, "service.log"))
	require.NoError(t, err)
	defer log.Close()
	defer func(was *os.File) { os.Stderr = was }(os.Stderr)
	os.Stderr = log

	source := file.Groups[0].Source(file)
	assert.Equal(t, "src src/main", shipped(t, source))
	packed, err := packing.Pack(t.Context(), source)
	require.NoError(t, err)
	later := packing.Source{Dir: dir, Withheld: packed.Withheld, Ignore: []string{"out", "!src/key"}}
	assert.Equal(t, "src src/key src/main", shipped(t, later), "a former secret needs its exact name")

	for name, want := range map[string]error{"lab.state": packing.ErrPrivate, "monday": packing.ErrPrivate, "none": packing.ErrNoDirectory, "src/main": packing.ErrNoDirectory} {
		source.Dir = filepath.Join(dir, name)
		_, err := packing.Pack(t.Context(), source)
		assert.ErrorIs(t, err, want, name)
	}
}

func TestALargeDirectoryIsRefusedUnlessItsDataIsIgnored(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "main data/set")
	require.NoError(t, os.Truncate(filepath.Join(dir, "data/set"), 10<<30))
	_, err := packing.Pack(t.Context(), packing.Source{Dir: dir})
	assert.ErrorAs(t, err, new(*archive.TooLargeError))
	assert.ErrorContains(t, err, "data/set")
	assert.Equal(t, "main", shipped(t, packing.Source{Dir: dir, Ignore: []string{"data"}}))
}

func TestFormerFilesMoveWithTheProjectAndGoWithTheirFile(t *testing.T) {
	former := packing.FormerFiles{State: t.TempDir(), Project: t.TempDir()}
	put(t, former.Project, "code token google.json out/model")
	t.Setenv("GOOGLE_APPLICATION_CREDENTIALS", filepath.Join(former.Project, "google.json"))
	require.NoError(t, former.Add([]string{filepath.Join(former.Project, "token"), filepath.Join(former.Project, "out")}))
	moved := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(former.Project, moved))
	former.Project = moved
	ships := func() string {
		paths, err := former.Read()
		require.NoError(t, err)
		return shipped(t, packing.Source{Dir: moved, Former: paths})
	}
	assert.Equal(t, "code out out/model", ships())

	require.NoError(t, os.Remove(filepath.Join(moved, "token")))
	require.NoError(t, former.Add(nil))
	put(t, moved, "token")
	assert.Equal(t, "code out out/model token", ships())

	put(t, former.State, "withheld.json")
	assert.ErrorContains(t, former.Add(nil), "withheld.json is damaged")
}

func TestAPatternMatchesBothFormsOfAnAccentFromTheNextEditOn(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "caf\u00e9 main prive\u0301")
	source := packing.Source{Dir: dir, Ignore: []string{"cafe\u0301", "priv\u00e9"}}
	assert.Equal(t, "main", shipped(t, source))

	released, err := archive.Pack(os.DirFS(dir), nil)
	require.NoError(t, err)
	source.Inherited = released.Digest()
	assert.Equal(t, "caf\u00e9 main prive\u0301", shipped(t, source))
	put(t, dir, "new")
	assert.Equal(t, "main new", shipped(t, source))
}

func TestManySmallFilesHideNothing(t *testing.T) {
	dir := t.TempDir()
	fleettest.Shell(t, dir, `for i in $(seq 30); do echo data/images/$i/__pycache__; done | xargs mkdir -p; ln -s /mnt weights; touch .env`)
	packed, err := packing.Pack(t.Context(), packing.Source{Dir: dir})
	require.NoError(t, err)
	assert.Equal(t, "weights (a link to the outside, or a special file); .env (hidden); 30 paths in data/ (rarely needed)", packed.Omissions.String())

	fleettest.Shell(t, dir, `truncate -s 40M $(seq -f data/images/%g/x 30); truncate -s 50M a b c d e`)
	_, err = packing.Pack(t.Context(), packing.Source{Dir: dir})
	assert.ErrorContains(t, err, "the largest are data/images (1200.0 MiB), a (50.0 MiB)")
}
