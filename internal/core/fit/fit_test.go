package fit

import (
	"reflect"
	"runtime"
	"testing"

	"github.com/stretchr/testify/require"
	_ "github.com/swactor/provisioning/internal/test/seed"
	"github.com/swactor/provisioning/internal/test/verify"
	"pgregory.net/rapid"
)

// Shrink keeps the content of the list, limits its capacity to four times the
// length or a small constant, and rarely copies it.
func TestProp_ShrinkKeepsTheListAndNotTheRoom(t *testing.T) {
	verify.Slow(t)
	rapid.Check(t, func(t *rapid.T) {
		var list []int
		touched, moved := 0, 0
		for range rapid.IntRange(1, 6).Draw(t, "turns") {
			for range rapid.IntRange(0, 5*spare).Draw(t, "more") {
				list = append(list, len(list))
				touched++
			}
			for range rapid.IntRange(0, len(list)).Draw(t, "less") {
				room := cap(list)
				list = Shrink(list[:len(list)-1])
				if cap(list) != room {
					moved += len(list)
				}
				touched++
				if cap(list) > max(spare, 4*len(list)+4) {
					t.Fatalf("room for %d, and %d in it", cap(list), len(list))
				}
			}
			for i, v := range list {
				require.Equal(t, i, v)
			}
		}
		require.LessOrEqual(t, moved, touched)
	})
}

// A map that was once large uses as little memory as a small one, keeps its
// entries, and is rarely copied.
func TestMapKeepsNoRoom(t *testing.T) {
	const most = 200_000
	heap := func() int64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	var m Map[int, int]
	for i := range most {
		m.Set(i, -i)
	}
	moves, entries := 0, reflect.ValueOf(m.Entries).Pointer()
	for i := range most - 10 {
		m.Delete(i)
		if now := reflect.ValueOf(m.Entries).Pointer(); now != entries {
			moves, entries = moves+1, now
		}
	}
	require.Len(t, m.Entries, 10)
	for i := most - 10; i < most; i++ {
		require.Equal(t, -i, m.Entries[i])
	}
	require.Less(t, heap()-before, int64(most/4), "a quarter of a byte for each entry that is gone")
	require.Less(t, moves, 1000)
	runtime.KeepAlive(m)
}

func TestShrinkKeepsNothing(t *testing.T) {
	require.Nil(t, Shrink[int](nil))
	short := make([]int, 0, spare)
	require.Equal(t, spare, cap(Shrink(short)))
}
