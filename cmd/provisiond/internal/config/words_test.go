package config

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestReword(t *testing.T) {
	for text, want := range map[string]string{
		`{"waitingFor":"Retry, another spec, or a larger HaltAfter"}`: `{"waitingFor":"provisiond retry, a corrected file, or a larger rollout.haltAfter"}`,
		"Max is 12, and some machines take no job: they are offline":  "jobs.max is 12, and some machines take no job: they are offline",
		"differs: boot.env, boot.args":                                "differs: env, command",
		"w-0: the first attempt waits for Resume, because the provider has machines, and Resume destroys them": "w-0: the first attempt waits for " +
			"provisiond resume, because the provider has machines, and provisiond resume destroys them",
	} {
		assert.Equal(t, want, Reword(text))
		assert.Equal(t, want, Reword(want), "the output of status is reworded twice")
	}
	for _, own := range []string{"shape.image is Retry and should be HaltAfter", `Its image is "MaxSpendPerHour".`, "the job Resume",
		"Max is 3", "cannot read: u-boot.env", "shape.image is v1 and should be boot.args"} {
		assert.Equal(t, own, Reword(own))
	}
}

func TestARefusalKeepsTheUsersText(t *testing.T) {
	err := errors.New(`provisioning: invalid configuration: ci: "a \" URL" and acme/Labels-app are in Requires` + "\nAppID is wrong")
	assert.Equal(t, `"a \" URL" and acme/Labels-app are in requires; appId is wrong`, inOurWords(err))
}

func TestASecretThatIsRefusedIsNamedByItsKey(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "key", "no key")
	f, err := Read(write(t, dir, "p.yaml", head+"systems: {s: {github: {scope: acme/app, appId: 1, appKeyFile: key}}}\ngroups: {g: {jobs: {max: 1, labels: [a]}}}"))
	require.NoError(t, err)
	_, err = f.Systems["s"].Open(nil)
	assert.ErrorContains(t, err, "p.yaml:4: systems.s: the key in appKeyFile must be")
}

// If the library changes a message, its Go names would otherwise come back unnoticed.
func TestEachPhraseIsInTheLibrary(t *testing.T) {
	var source strings.Builder
	for _, dir := range []string{".", "agents", "agents/*", "contrib/*", "internal/sizing"} {
		files, err := filepath.Glob(filepath.Join("../../../..", dir, "*.go"))
		require.NoError(t, err)
		for _, file := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			text, err := os.ReadFile(file)
			require.NoError(t, err)
			source.Write(text)
		}
	}
	for _, p := range phrases {
		assert.False(t, strings.ContainsAny(p.text, `"\`), p.text)
		prefix, _ := p.pattern.LiteralPrefix()
		assert.NotEmpty(t, prefix, p.pattern)
		if p.pattern.NumSubexp() == 0 { // the library puts the others together from parts
			assert.True(t, p.pattern.MatchString(source.String()), "no message has %s", p.pattern)
		}
	}
}
