package cli

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintable(t *testing.T) {
	require.Equal(t, `\u001b[2J\u0007\u202etxt`+"\nfür 日本 😀 \uFFFD", Printable("\x1b[2J\x07\u202etxt\nfür 日本 😀 \xff"))
}
