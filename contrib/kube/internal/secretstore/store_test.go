package secretstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/client/fake"
	"sigs.k8s.io/controller-runtime/pkg/client/interceptor"
	"sigs.k8s.io/yaml"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

const testLease = time.Minute

// newFakeClient returns a fake client that gives each new object a UID.
func newFakeClient() client.WithWatch {
	plain := fake.NewClientBuilder().WithGlobalResourceVersionCounter().Build()
	return interceptor.NewClient(plain, interceptor.Funcs{
		Create: func(ctx context.Context, c client.WithWatch, o client.Object, options ...client.CreateOption) error {
			o.SetUID(uuid.NewUUID())
			return c.Create(ctx, o, options...)
		},
	})
}

// A subject is a store that a person has confirmed.
type subject struct {
	*Opener
	t      *testing.T
	client client.Client
}

func newSubject(t *testing.T, c client.Client) subject {
	key := client.ObjectKey{Namespace: "default", Name: "test-" + strings.ToLower(rand.Text())}
	s := subject{NewOpener(Config{Reader: c, Writer: c, Key: key, Lease: testLease}), t, c}
	_, err := s.Open(t.Context())
	unconfirmed, isNew := errors.AsType[*UnconfirmedError](err)
	require.True(t, isNew, err)
	s.editHead(func(head *corev1.Secret) {
		metav1.SetMetaDataAnnotation(&head.ObjectMeta, ConfirmAnnotation, string(unconfirmed.UID))
	})
	require.NoError(t, s.expire())
	return s
}

func (s subject) head() *corev1.Secret {
	head := new(corev1.Secret)
	require.NoError(s.t, s.client.Get(s.t.Context(), s.config.Key, head))
	return head
}

func (s subject) editHead(change func(*corev1.Secret)) {
	head := s.head()
	change(head)
	require.NoError(s.t, s.client.Update(s.t.Context(), head))
}

// expire makes the opener believe that it has watched the present head for a whole lease.
func (s subject) expire() error {
	_, err := s.observe(s.t.Context())
	s.seenAt = s.seenAt.Add(-testLease)
	return err
}

func (s subject) open() *Store {
	store, err := s.Open(s.t.Context())
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, store.Close()) })
	return store
}

func (s subject) pieces(store *Store) []corev1.Secret {
	var pieces corev1.SecretList
	require.NoError(s.t, s.client.List(s.t.Context(), &pieces, pieceSelector(store.UID())))
	return pieces.Items
}

func load(t *testing.T, store *Store) changes {
	all := make(changes)
	for r, err := range store.Load(t.Context()) {
		require.NoError(t, err)
		all[r.Key] = r.Value
	}
	return all
}

func put(t *testing.T, store *Store, key string, value []byte) error {
	return store.Commit(t.Context(), []provisioning.Record{{Key: key, Value: value}})
}

// noise does not compress.
func noise(length int) []byte {
	value := make([]byte, length)
	rand.Read(value)
	return value
}

func checkStore(t *testing.T, c client.Client) {
	fakebackend.CheckStore(t, func(t *testing.T) fakebackend.StoreSubject {
		t.Parallel()
		s := newSubject(t, c)
		open := func(ctx context.Context) (provisioning.Store, error) {
			store, err := s.Open(ctx)
			if err != nil {
				return nil, err
			}
			return store, nil
		}
		return fakebackend.StoreSubject{Open: open, Expire: s.expire}
	})
}

func checkLargeRecord(t *testing.T, c client.Client) {
	s := newSubject(t, c)
	large := noise(8 << 20)
	store := s.open()
	require.NoError(t, put(t, store, "large", large))
	require.NoError(t, store.Close())

	store = s.open()
	require.True(t, string(large) == string(load(t, store)["large"]))
	for range 5 {
		require.NoError(t, put(t, store, "large", nil))
	}
	require.Len(t, s.pieces(store), 1, "only the empty snapshot is left")
}

func TestTheContractOfAStore(t *testing.T) { checkStore(t, newFakeClient()) }

func TestARecordMayExceedASecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { checkLargeRecord(t, newFakeClient()) })
}

// unreliable fails a fifth of the writes, half of them after they have taken effect.
func unreliable(c client.WithWatch, seed uint64) client.Client {
	random := mathrand.New(mathrand.NewPCG(seed, 1))
	send := func(write func() error) error {
		switch random.IntN(10) {
		case 0:
			return errors.New("the request is refused")
		case 1:
			return errors.Join(write(), errors.New("the answer is lost"))
		}
		return write()
	}
	return interceptor.NewClient(c, interceptor.Funcs{
		Create: func(ctx context.Context, c client.WithWatch, o client.Object, _ ...client.CreateOption) error {
			return send(func() error { return c.Create(ctx, o) })
		},
		Update: func(ctx context.Context, c client.WithWatch, o client.Object, _ ...client.UpdateOption) error {
			return send(func() error { return c.Update(ctx, o) })
		},
		Delete: func(ctx context.Context, c client.WithWatch, o client.Object, _ ...client.DeleteOption) error {
			return send(func() error { return c.Delete(ctx, o) })
		},
	})
}

func TestLostAnswersLoseNothing(t *testing.T) {
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeClient()
			s := newSubject(t, c)
			s.config.Writer = unreliable(c, seed)
			random := mathrand.New(mathrand.NewPCG(seed, 0))
			want := contents{records: make(changes)}
			for range 6 {
				store, err := s.Open(t.Context())
				for err != nil {
					require.NotErrorIs(t, err, provisioning.ErrStoreCorrupt)
					time.Sleep(time.Second)
					store, err = s.Open(t.Context())
				}
				require.Equal(t, want.records, load(t, store))

				for range 40 {
					key := fmt.Sprint(random.IntN(12))
					var value []byte
					if random.IntN(4) > 0 {
						value = noise(random.IntN(9000))
					}
					for put(t, store, key, value) != nil {
						require.NoError(t, store.Context().Err())
					}
					want.apply(changes{key: value})
				}
				if err := store.Close(); err != nil {
					t.Log("the next owner has to wait for the lease:", err)
				}
			}
		})
	}
}

func TestALeaseEndsBeforeATakeover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeClient()
		s := newSubject(t, c)
		standby := NewOpener(s.config)
		cutAt := time.Now().Add(10 * time.Minute)
		s.config.Writer = interceptor.NewClient(c, interceptor.Funcs{
			Update: func(ctx context.Context, c client.WithWatch, o client.Object, _ ...client.UpdateOption) error {
				if time.Now().After(cutAt) {
					return errors.New("the server is unreachable")
				}
				return c.Update(ctx, o)
			},
		})
		owner := s.open()

		next, err := standby.Open(t.Context())
		for errors.Is(err, provisioning.ErrInUse) {
			time.Sleep(time.Second)
			next, err = standby.Open(t.Context())
		}
		require.NoError(t, err)
		require.True(t, time.Now().After(cutAt), "an idle owner keeps the store")
		require.ErrorIs(t, context.Cause(owner.Context()), provisioning.ErrFenced)
		require.ErrorContains(t, context.Cause(owner.Context()), "unreachable")
		require.NoError(t, next.Close())
	})
}

func TestAnOwnerToleratesALabelButNoRollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSubject(t, newFakeClient())
		store := s.open()
		old := s.head()
		s.editHead(func(head *corev1.Secret) { head.Labels = map[string]string{"backup": "daily"} })
		require.NoError(t, put(t, store, "key", []byte("value")))
		require.Equal(t, "daily", s.head().Labels["backup"])

		s.editHead(func(head *corev1.Secret) { head.Data = old.Data })
		require.ErrorIs(t, put(t, store, "key", []byte("later")), provisioning.ErrFenced)
	})
}

func TestARestoredStoreHasAnotherPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSubject(t, newFakeClient())
		original := s.open()
		require.NoError(t, original.Close())
		reopened := s.open()
		require.NoError(t, reopened.Close())
		require.Equal(t, original.Place(), reopened.Place())
		require.Empty(t, original.Place().BackupMark)

		backup := s.head()
		require.NoError(t, s.client.Delete(t.Context(), backup))
		_, err := s.Open(t.Context())
		require.ErrorIs(t, err, provisioning.ErrInUse, "a new head would be in the way of the restore")
		backup.ResourceVersion = ""
		require.NoError(t, s.client.Create(t.Context(), backup))
		_, err = s.Open(t.Context())
		require.ErrorIs(t, err, provisioning.ErrInUse, "the owner of the deleted head may not have noticed yet")
		time.Sleep(testLease)
		restored := s.open().Place()
		require.NotEqual(t, original.Place().Location, restored.Location)
		require.NotEmpty(t, restored.BackupMark)
	})
}

func TestAStoreThatGoesBackInPlaceGetsANewMark(t *testing.T) {
	for name, hasWitness := range map[string]bool{"a new process finds the witness": true, "the last owner remembers": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSubject(t, newFakeClient())
				store := s.open()
				backup := s.head().Data
				require.NoError(t, put(t, store, "key", []byte("value")))
				require.NoError(t, store.Close())
				s.editHead(func(head *corev1.Secret) { head.Data = backup })
				if hasWitness {
					s.Opener = NewOpener(s.config)
				} else { // A snapshot of etcd takes the witness away.
					require.NoError(t, s.client.DeleteAllOf(t.Context(), new(corev1.Secret), client.InNamespace("default"), witnessSelector(store.head.state)))
				}

				require.NoError(t, s.expire())
				restored := s.open()
				require.NotEmpty(t, restored.Place().BackupMark)
				require.NoError(t, put(t, restored, "key", nil))
				witnesses, _, err := readWitnesses(t.Context(), s.config, store.head.state)
				require.NoError(t, err)
				require.Empty(t, witnesses)
				require.NoError(t, restored.Close())
				require.Equal(t, restored.Place(), s.open().Place())
			})
		})
	}
}

func TestDamageIsReported(t *testing.T) {
	setState := func(text string) func(subject, *Store) {
		return func(s subject, _ *Store) {
			s.editHead(func(head *corev1.Secret) { head.Data[stateKey] = []byte(text) })
		}
	}
	for name, c := range map[string]struct {
		damage func(subject, *Store)
		want   error
	}{
		"no state":       {setState(""), provisioning.ErrStoreCorrupt},
		"a later format": {setState(`{"format": 2}`), provisioning.ErrStoreVersion},
		"a short log": {func(s subject, _ *Store) {
			s.editHead(func(head *corev1.Secret) { head.Data[logKey] = head.Data[logKey][:20] })
		}, provisioning.ErrStoreCorrupt},
		"a missing piece": {func(s subject, store *Store) {
			require.NoError(s.t, s.client.Delete(s.t.Context(), &s.pieces(store)[0]))
		}, provisioning.ErrStoreCorrupt},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSubject(t, newFakeClient())
			store := s.open()
			require.NoError(t, put(t, store, "large", noise(2*maxLog)))
			require.NoError(t, put(t, store, "small", noise(100)))
			require.NoError(t, store.Close())
			c.damage(s, store)
			_, err := s.Open(t.Context())
			require.ErrorIs(t, err, c.want)
		})
	}
}

// Each later release has to open the Secrets in the file, so never write it again.
func TestFormat1StillOpens(t *testing.T) {
	text, err := os.ReadFile("testdata/format-1.yaml")
	require.NoError(t, err)
	var secrets corev1.SecretList
	require.NoError(t, yaml.UnmarshalStrict(text, &secrets))
	c := fake.NewClientBuilder().WithLists(&secrets).Build()
	config := Config{Reader: c, Writer: c, Key: client.ObjectKey{Namespace: "ops", Name: "fleets-store"}, Lease: testLease}

	store := subject{NewOpener(config), t, c}.open()
	require.Equal(t, changes{"kept": []byte("in a segment"), "changed": []byte("in the log"), "empty": {}}, load(t, store))
	require.Empty(t, store.Place().BackupMark)
}
