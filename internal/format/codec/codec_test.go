package codec

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHighFieldsComeBack(t *testing.T) {
	var written Fields
	Number(&written, 64, new(uint64(7)))
	Text(&written, maxField-1, new("last"))
	Text(&written, maxField, new("of a later release"))

	read, ok := Parse(written.Bytes)
	require.True(t, ok)
	var number uint64
	Number(read, 64, &number)
	require.EqualValues(t, 7, number)
	require.Equal(t, "last", read.Peek(maxField-1))
}
