package sshboot

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestBatchSharesFreshAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fetches := 0
		batch := Batch[int, time.Time]{Gap: time.Second, Fetch: func(_ context.Context, keys []int) (map[int]time.Time, error) {
			fetches++
			values := map[int]time.Time{}
			for _, key := range keys {
				assert.NotContains(t, values, key)
				values[key] = time.Now()
			}
			delete(values, 0)
			time.Sleep(time.Second)
			return values, nil
		}}
		var callers sync.WaitGroup
		for i := range 100 {
			callers.Go(func() {
				asked := time.Now()
				fetched, found, err := batch.Get(t.Context(), i%10)
				assert.NoError(t, err)
				assert.Equal(t, i%10 != 0, found)
				assert.False(t, found && fetched.Before(asked), "the answer is older than the question")
			})
			time.Sleep(70 * time.Millisecond)
		}
		callers.Wait()
		require.Equal(t, 5, fetches)
	})
}

func TestBatchFetchesWhileAnyCallerWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("refused")
		ended := make(chan error, 3)
		batch := Batch[int, int]{Gap: time.Second, Fetch: func(ctx context.Context, _ []int) (map[int]int, error) {
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done():
			}
			ended <- ctx.Err()
			return map[int]int{1: 1}, refused
		}}
		get := func(patience time.Duration, want error) {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			_, found, err := batch.Get(ctx, 1)
			assert.ErrorIs(t, err, want)
			assert.False(t, found)
		}
		get(time.Second, context.DeadlineExceeded)
		require.ErrorIs(t, <-ended, context.Canceled)
		get(time.Millisecond, context.DeadlineExceeded) // within the gap

		go get(5*time.Second, context.DeadlineExceeded)
		synctest.Wait()
		get(time.Hour, refused)
		require.NoError(t, <-ended)
		require.Empty(t, ended)
	})
}
