package provisioning

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

type leasingBackend struct{ EffectBackend }

func (leasingBackend) CreateLease(context.Context, CreateLeaseRequest) (CreateLeaseResult, error) {
	return CreateLeaseResult{Lease: "lease"}, nil
}

// lastMomentExecutor lets a call return between the start of a pass and its Expire.
type lastMomentExecutor struct {
	*Executor
	call    func()
	expired Completion
}

func (x *lastMomentExecutor) Expire(id OperationID) Completion {
	x.call()
	x.expired = x.Executor.Expire(id)
	return x.expired
}

func TestDroppedResultWinsOverItsDeadline(t *testing.T) {
	x := new(lastMomentExecutor)
	c, err := NewController(ControllerConfig{Backend: leasingBackend{}, Go: func(f func()) { x.call = f },
		Shape: ClusterShape{Groups: []NodeGroupSpec{{GroupID: "w", Count: 1}}}})
	require.NoError(t, err)
	x.Executor = c.executor
	_, err = c.driver.DriveUntilBlocked(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), x)
	require.NoError(t, err)
	deadline, _ := c.driver.RequeueAt()
	_, err = c.driver.DriveUntilBlocked(deadline, x)
	require.NoError(t, err)

	require.Equal(t, ClassAmbiguous, x.expired.Class, "the executor has dropped the result")
	n := c.driver.state.find("w-0")
	require.EqualValues(t, "lease", n.lease)
	require.Empty(t, n.lastError)
}
