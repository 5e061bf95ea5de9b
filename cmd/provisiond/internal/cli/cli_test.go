package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"-config /f drain w-1": "", "drain w-1 -config /f": "", "check -rent w -config=/f": "", "status --json -config /f": "",
		"": "a command is missing", "stats": `no command "stats"`, "drain": "needs one SLOT", "run now": "takes no argument", "run -yes": "not defined: -yes",
	} {
		in, err := parseArgs(strings.Fields(line))
		if want != "" {
			assert.ErrorContains(t, err, want, line)
		} else if assert.NoError(t, err, line) {
			assert.Equal(t, "/f", in.path, line)
		}
	}
}

func TestTheGroupOfHostsIsOptional(t *testing.T) {
	for line, group := range map[string]string{"hosts": "", "hosts etcd -config a": "etcd"} {
		in, err := parseArgs(strings.Fields(line))
		require.NoError(t, err)
		assert.Equal(t, group, in.argument)
	}
	_, err := parseArgs([]string{"hosts", "a", "b"})
	assert.EqualError(t, err, "hosts takes at most one GROUP")
}
