package config

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAPipeIsReadUntilTheDeadline(t *testing.T) {
	path := filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(path, 0o600))
	_, err := readUntil(path, 100, time.Now().Add(50*time.Millisecond))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "without a writer")

	silent, err := os.OpenFile(path, os.O_RDWR, 0)
	require.NoError(t, err)
	_, err = readUntil(path, 100, time.Now().Add(50*time.Millisecond))
	require.ErrorIs(t, err, os.ErrDeadlineExceeded, "with a writer that says nothing")
	require.NoError(t, silent.Close())

	written := make(chan error)
	go func() { written <- os.WriteFile(path, []byte("secret"), 0o600) }()
	content, err := readUntil(path, 100, time.Now().Add(time.Hour))
	require.NoError(t, err)
	assert.Equal(t, "secret", string(content), "a program may feed a secret into a pipe")
	assert.NoError(t, <-written)
}
