package provisioning

import (
	"context"
	"iter"
	"testing"

	"github.com/stretchr/testify/require"
)

// changeLog is a store that keeps every change, and loads them in order.
type changeLog []Record

func (l *changeLog) Commit(_ context.Context, changes []Record) error {
	*l = append(*l, changes...)
	return nil
}

func (l changeLog) Load(context.Context) iter.Seq2[Record, error] {
	return func(yield func(Record, error) bool) {
		for i := 0; i < len(l) && yield(l[i], nil); i++ {
		}
	}
}

func TestFormatRisesBeforeALaterFieldIsStored(t *testing.T) {
	var log, fresh changeLog
	shape := ClusterShape{Groups: []NodeGroupSpec{{GroupID: "w", Boot: BootSpec{Mounts: []Mount{{Source: "/a", Target: "/b"}}}}}}
	d, err := NewClusterDriver(shape, Config{Store: &log})
	require.NoError(t, err)
	require.Equal(t, numberRecord(formatKey, 1), log[0])
	before := len(log)

	shape.Groups[0].Shape.Zone = "a"
	require.NoError(t, d.UpdateDesired(t.Context(), shape))
	require.Equal(t, numberRecord(formatKey, 2), log[before])
	next, err := NewClusterDriver(ClusterShape{}, Config{Store: &log})
	require.NoError(t, err)
	require.Equal(t, d.accepted.shape(), next.accepted.shape())

	_, err = NewClusterDriver(shape, Config{Store: &fresh})
	require.NoError(t, err)
	require.Equal(t, numberRecord(formatKey, 2), fresh[0])
}

func TestAlternativesAndCapNeedFormat2(t *testing.T) {
	for _, shape := range []ClusterShape{{Generation: 1, MaxSpendPerHour: 1}, {Groups: []NodeGroupSpec{{GroupID: "w", Capacity: Capacity{Alternatives: []Alternative{{Name: "a"}}}}}}} {
		var log changeLog
		_, err := NewClusterDriver(shape, Config{Store: &log})
		require.NoError(t, err)
		require.Equal(t, numberRecord(formatKey, 2), log[0])
	}
}

func TestStartWithoutGroupsRefusesACap(t *testing.T) {
	var log changeLog
	for _, store := range []string{"new", "used"} {
		written := len(log)
		_, err := NewClusterDriver(ClusterShape{MaxSpendPerHour: 12}, Config{Store: &log})
		require.ErrorIs(t, err, ErrInvalidShape, store)
		require.ErrorContains(t, err, "maxSpendPerHour: must be set with Update", store)
		require.Len(t, log, written, store)
		_, err = NewClusterDriver(ClusterShape{}, Config{Store: &log})
		require.NoError(t, err, store)
	}
}

func TestLaterFormatIsNotCorruptInAnyOrder(t *testing.T) {
	_, err := BilledInStore(t.Context(), &changeLog{{Key: clockKey, Value: []byte("later")}, numberRecord(formatKey, storeFormat+1)})
	require.ErrorIs(t, err, ErrStoreVersion)
}
