//go:build proof && linux

package replicas

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas/internal/etcdprocess"
	"github.com/swactor/provisioning/fakebackend"
)

type closingStore struct{ *store }

func (s closingStore) Close() error { return s.release(false) }

func TestStoreKeepsItsContract(t *testing.T) {
	t.Setenv("ETCD_CLIENT_DEBUG", "panic") // the client logs each call that fails
	client := etcdprocess.Start(t).Client()
	fakebackend.CheckStore(t, func(t *testing.T) fakebackend.StoreSubject {
		r, err := New(Config{Etcd: client, Prefix: t.Name() + "/",
			Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) { panic("this replica drives nothing") }})
		require.NoError(t, err)
		_, err = client.Put(t.Context(), r.key("runs", "a"), "")
		require.NoError(t, err)
		return fakebackend.StoreSubject{
			Open: func(ctx context.Context) (provisioning.Store, error) {
				l, err := newLease(ctx, client, time.Minute)
				require.NoError(t, err)
				t.Cleanup(func() { l.end(nil) })
				o := &run{Replica: r, id: "a", lease: l}
				o.ctx, o.leaveBecause = context.WithCancelCause(ctx)
				s, err := o.claim()
				if s == nil {
					return nil, cmp.Or(err, provisioning.ErrInUse)
				}
				return closingStore{s}, nil
			},
			Expire: func() error {
				_, err := client.Delete(t.Context(), r.key("owners", "a"))
				return err
			},
		}
	})
}
