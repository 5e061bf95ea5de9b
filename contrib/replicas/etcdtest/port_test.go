package etcdtest

import (
	"net"
	"os/exec"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestServerCanTakeAPortWhileOtherTestsStartPrograms(t *testing.T) {
	var starting sync.WaitGroup
	t.Cleanup(starting.Wait)
	starting.Go(func() {
		for t.Context().Err() == nil {
			assert.NoError(t, exec.Command("true").Run())
		}
	})
	for range 2000 {
		port := listen(t)
		release(t, port)
		again, err := net.Listen("tcp", port.Addr().String())
		require.NoError(t, err)
		require.NoError(t, again.Close())
	}
}
