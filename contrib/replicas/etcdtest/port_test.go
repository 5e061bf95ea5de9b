package etcdtest

import (
	"fmt"
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// stolen is a port that somebody else holds from the moment in which it is closed.
type stolen struct{ net.Listener }

func (stolen) Close() error { return nil }

func TestServerStartsAlthoughAPortIsTakenFromIt(t *testing.T) {
	const members, ports = 3, 6
	for _, lost := range []int{0, 1, 2, 5} {
		t.Run(fmt.Sprint("port ", lost), func(t *testing.T) {
			t.Parallel()
			taken := 0
			cluster := startOn(t, members, func(t testing.TB) net.Listener {
				port := listen(t)
				if taken++; taken != lost+1 {
					return port
				}
				t.Cleanup(func() { require.NoError(t, port.Close()) })
				return stolen{port}
			})
			require.GreaterOrEqual(t, taken, 2*ports, "the first start has not failed")
			require.Len(t, cluster.Members, members)
			_, err := cluster.Client(t).Put(t.Context(), "key", "value")
			require.NoError(t, err)
		})
	}
}
