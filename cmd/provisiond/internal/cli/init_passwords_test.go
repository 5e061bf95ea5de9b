package cli

import (
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestInitWritesRandomPasswordsAndKeepsThoseThatExist(t *testing.T) {
	t.Chdir(t.TempDir())
	initAndRead := func(config string) (admin, app string) {
		succeed(t, "init", "postgres", "-config", config)
		read := func(name string) string {
			info, err := os.Stat(name)
			require.NoError(t, err)
			assert.Equal(t, fs.FileMode(0o600), info.Mode(), name)
			text, err := os.ReadFile(name)
			require.NoError(t, err)
			assert.Regexp(t, `^\w{26,}\n$`, string(text))
			return string(text)
		}
		return read("postgres.password"), read("app.password")
	}

	require.NoError(t, os.WriteFile(".gitignore", []byte("mine"), 0o600))
	admin, app := initAndRead("first.yaml")
	assert.NotEqual(t, admin, app)

	require.NoError(t, os.Remove("app.password"))
	secondAdmin, secondApp := initAndRead("second.yaml")
	assert.Equal(t, admin, secondAdmin)
	assert.NotEqual(t, app, secondApp)

	ignored, err := os.ReadFile(".gitignore")
	require.NoError(t, err)
	assert.Equal(t, "mine\n/app.password\n/postgres.password\n", string(ignored))
}
