package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAGroupWithoutKeysIsSupervised(t *testing.T) {
	s := newSite(t)
	s.put("token", "the-token\n")
	s.writeGroups(`
  head:
    count: 1
    secretFiles: {TOKEN: token}
    command: [sh, -c, 'echo "$SWACTOR_HOST $TOKEN" >>DIR/starts; until rm DIR/crash 2>/dev/null; do sleep 0.2; done']
    readyCommand: [sh, -c, 'echo tried >>DIR/probes; test -e DIR/loaded']
`)
	s.start()
	s.await("the readyCommand has failed twice", func() bool { return len(s.lines("probes")) >= 2 })
	assert.Empty(t, s.hosts("head"))
	s.touch("loaded")
	hosts, machines := s.awaitHosts("head", 1), s.machines()
	data := filepath.Join(s.dir, s.machineOf("head-0"), "data")
	require.NoError(t, os.WriteFile(data, nil, 0o600))

	s.touch("crash")
	s.await("the command starts again", func() bool { return len(s.lines("starts")) == 2 })
	assert.Equal(t, hosts, s.awaitHosts("head", 1))
	assert.Equal(t, machines, s.machines())
	assert.FileExists(t, data)
	assert.Equal(t, []string{hosts["head-0"] + " the-token", hosts["head-0"] + " the-token"}, s.lines("starts"))
}
