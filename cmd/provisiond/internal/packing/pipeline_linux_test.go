package packing_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/packing"
)

func TestALogAtTheEndOfAPipelineIsNotShipped(t *testing.T) {
	dir := t.TempDir()
	put(t, dir, "only-read train.py")
	reader, writer, err := os.Pipe()
	require.NoError(t, err)
	defer reader.Close()
	pipeline := exec.CommandContext(t.Context(), "sh", "-c", "cat 3<only-read | tee service.log")
	pipeline.Dir, pipeline.Stdin = dir, reader
	terminal, err := pipeline.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, pipeline.Start())
	// tee writes to the terminal first, so wait for the file too. A file that grows cannot be packed.
	_, err = writer.WriteString("a line\n")
	require.NoError(t, err)
	require.True(t, bufio.NewScanner(terminal).Scan())
	require.Eventually(t, func() bool {
		log, err := os.Stat(filepath.Join(dir, "service.log"))
		return err == nil && log.Size() > 0
	}, time.Minute, time.Millisecond)
	assert.Equal(t, "only-read service.log train.py", shipped(t, packing.Source{Dir: dir}), "it is the log of another program")

	defer func(stderr *os.File) { os.Stderr = stderr }(os.Stderr)
	os.Stderr = writer
	assert.Equal(t, "only-read train.py", shipped(t, packing.Source{Dir: dir}))
	require.NoError(t, writer.Close())
	require.NoError(t, pipeline.Wait())
}
