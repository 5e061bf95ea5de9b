package deepcopy

import (
	"testing"

	"github.com/stretchr/testify/require"
)

type settings struct {
	Data, Empty, Missing []byte
	Next                 *settings
	List                 []settings
	ByName               map[string]settings
	hidden               int
}

func example() settings {
	leaf := func() settings { return settings{Data: []byte("a"), Empty: []byte{}, hidden: 1} }
	return settings{Data: []byte("a"), Next: new(leaf()), List: []settings{leaf()}, ByName: map[string]settings{"x": leaf()}}
}

func TestACopySharesNothing(t *testing.T) {
	original := example()
	own := Of(original)
	require.Equal(t, original, own)

	for _, s := range []settings{own, *own.Next, own.List[0], own.ByName["x"]} {
		s.Data[0] = 'b'
	}
	own.Next.hidden++
	own.List[0].hidden++
	clear(own.ByName)
	require.Equal(t, example(), original)
}
