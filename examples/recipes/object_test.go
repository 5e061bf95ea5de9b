// This file has the operator of docs/embedding.md, which keeps the records in its own object.

package recipes

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// object is a row of a database, or a resource of Kubernetes.
type object struct {
	Version int
	Shape   provisioning.ClusterShape

	Records map[string][]byte
	Applied provisioning.ClusterShape
	Next    time.Time

	// save writes the object and raises its Version. It fails if the stored one has another Version.
	save func(context.Context, *object) error
}

func (o *object) Load(context.Context) iter.Seq2[provisioning.Record, error] {
	return func(yield func(provisioning.Record, error) bool) {
		for key, value := range o.Records {
			if !yield(provisioning.Record{Key: key, Value: value}, nil) {
				return
			}
		}
	}
}

func (o *object) Commit(ctx context.Context, changes []provisioning.Record) error {
	for _, r := range changes {
		if o.Records[r.Key] = bytes.Clone(r.Value); r.Value == nil {
			delete(o.Records, r.Key)
		}
	}
	o.Next = time.Now()                    // so that the work goes on if this process ends here
	if err := o.save(ctx, o); err != nil { // it fails unless the stored object still has o.Version
		return fmt.Errorf("%w: %w", provisioning.ErrFenced, err)
	}
	return nil
}

func onChange(ctx context.Context, backend provisioning.EffectBackend, o *object) (err error) {
	isDue := !o.Next.IsZero() && !time.Now().Before(o.Next)
	if !isDue && reflect.DeepEqual(o.Shape, o.Applied) {
		return nil
	}
	if _, _, o.Next, err = reconcile(ctx, backend, o, o.Shape); err != nil {
		return err
	}
	o.Applied = o.Shape
	return o.save(ctx, o)
}

// versions has each state that an object has had.
type versions []object

func (all *versions) read(age int) *object {
	o := (*all)[max(0, len(*all)-1-age)]
	o.Records, o.save = maps.Collect(maps.All(o.Records)), all.save
	return &o
}

func (all *versions) save(_ context.Context, o *object) error {
	if o.Version != len(*all)-1 {
		return errors.New("conflict")
	}
	o.Version++
	*all = append(*all, *o)
	o.Records = maps.Clone(o.Records)
	return nil
}

func TestAnEarlyCallWritesNothingWhileAMachineBoots(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, all := fakebackend.New(fakebackend.Config{JoinAfter: time.Hour}), versions{{Shape: workers(1, "v1")}}
		require.NoError(t, onChange(t.Context(), provider, all.read(0)))
		writes := len(all)
		for range 50 {
			require.NoError(t, onChange(t.Context(), provider, all.read(0)))
		}
		require.Equal(t, []int{writes, 1}, []int{len(all), provider.Calls("worker-0", provisioning.StartBootstrap)})
	})
}

func TestAnOldCopyOfTheObjectLeaksNoMachine(t *testing.T) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		provider, all, conflicts := fakebackend.New(fakebackend.Config{}), versions{{}}, 0
		for _, count := range []int{3, 1, 4, 0} {
			o := all.read(0)
			o.Shape = workers(count, "v1")
			require.NoError(t, all.save(t.Context(), o))
			for age := range len(all) + 10 {
				if err := onChange(t.Context(), provider, all.read(age)); err != nil {
					require.ErrorContains(t, err, "conflict")
					conflicts++
				}
			}
			require.Equal(t, count, provider.LiveTotal())
		}
		require.NotZero(t, conflicts)
	})
}
