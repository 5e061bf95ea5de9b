//go:build unix

package main

import (
	"context"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestFileStoreConforms(t *testing.T) {
	fakebackend.CheckStore(t, func(t *testing.T) fakebackend.StoreSubject {
		path := t.TempDir()
		return fakebackend.StoreSubject{Open: func(context.Context) (provisioning.Store, error) {
			d, err := openDirectory(path)
			if err != nil {
				return nil, err
			}
			return struct {
				provisioning.Store
				io.Closer
			}{d.Store("a"), d}, nil
		}}
	}, "fenced") // the lock never passes from one living process to another
}

// A damaged store must not look like an empty one, or its machines would be forgotten.
func TestADamagedStoreStopsTheStart(t *testing.T) {
	d, err := openDirectory(t.TempDir())
	require.NoError(t, err)
	defer d.Close()
	for _, text := range []string{"", "no store"} {
		require.NoError(t, os.WriteFile(d.path("a"), []byte(text), 0o600))
		_, err = Open(Config{Backend: fakebackend.New(fakebackend.Config{}), Stores: d, Logger: quiet})
		require.ErrorIs(t, err, provisioning.ErrStoreCorrupt, text)
	}
}
