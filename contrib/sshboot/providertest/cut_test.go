package providertest

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// slowProvider needs a tenth of a second to send a create, and never gets an answer.
type slowProvider struct {
	sshboot.Provider
	send func()
}

func (p slowProvider) CreateLease(ctx context.Context, _ provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	defer time.AfterFunc(100*time.Millisecond, p.send).Stop()
	<-ctx.Done()
	return provisioning.CreateLeaseResult{}, ctx.Err()
}

func TestOneCreateOfASlowClientIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, carriedOut := &cutOnArrival{arrived: make(chan struct{})}, make(chan struct{}, 2)
		fault := cut.watch(Late(t, time.Minute))
		server := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { carriedOut <- struct{}{} })
		cut.Provider = slowProvider{send: func() { fault(httptest.NewRecorder(), new(http.Request), server) }}
		for range 2 {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Millisecond, cancel)
			_, err := cut.CreateLease(ctx, provisioning.CreateLeaseRequest{})
			require.ErrorIs(t, err, context.Canceled)
		}
		require.Empty(t, carriedOut)
		time.Sleep(2 * time.Minute)
		require.Len(t, carriedOut, 1)
	})
}
