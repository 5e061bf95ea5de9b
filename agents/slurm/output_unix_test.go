//go:build unix

package slurm

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAReaderThatIsLateJudgesByThePipe(t *testing.T) {
	for name, want := range map[string]error{"the command has ended": nil, "a child has the output": errKeptOpen} {
		reader, writer, err := os.Pipe()
		require.NoError(t, err)
		defer reader.Close()
		defer writer.Close()
		_, err = writer.WriteString("NodeName=n")
		require.NoError(t, err)
		if want == nil {
			require.NoError(t, writer.Close())
		}
		require.NoError(t, reader.SetReadDeadline(time.Now().Add(-time.Second)))

		var out strings.Builder
		require.Equal(t, want, copyPipe(&out, reader), name)
		require.Equal(t, "NodeName=n", out.String(), name)
	}
}
