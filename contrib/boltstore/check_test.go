package boltstore_test

import (
	"context"
	"path/filepath"
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/fakebackend"
)

func TestStoreKeepsItsContract(t *testing.T) {
	fakebackend.CheckStore(t, func(t *testing.T) fakebackend.StoreSubject {
		path := filepath.Join(t.TempDir(), "fleet.db")
		return fakebackend.StoreSubject{Open: func(context.Context) (provisioning.Store, error) { return boltstore.Open(path) }}
	}, "fenced") // the lock on the file lasts as long as its process
}
