package cli

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestOnlyTheLinesOfTheCommandGoIntoAPipe(t *testing.T) {
	const ofCommand = "w-0 | loss 0.1\nw-0 | \nw-1 | the members: 3\n"
	const ofScripts = "==> w-0, attempt 3 <==\nw-0 | members: it waits\nw-0 | curl: (7) Failed to connect\n"
	var command, scripts strings.Builder
	_, err := io.WriteString(sorter{&command, &scripts}, ofScripts+ofCommand)
	require.NoError(t, err)
	assert.Equal(t, ofCommand, command.String())
	assert.Equal(t, ofScripts, scripts.String())
}
