package pgstore

import (
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

func cluster(count int, send func(context.Context, call) error) provisioning.ControllerConfig {
	return provisioning.ControllerConfig{Backend: backend{send},
		Shape: provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{{GroupID: "steady", Count: count}}}}
}

// leadOnce leads until do has returned.
func leadOnce(t *testing.T, config Config, controller provisioning.ControllerConfig, do func(*provisioning.Controller, context.Context) error) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	result := errors.New("the process did not lead")
	require.NoError(t, Lead(ctx, config, controller, func(term context.Context, c *provisioning.Controller) {
		result = do(c, term)
		c.Close(ctx)
	}))
	require.NoError(t, errors.Join(result, ctx.Err()))
}

func converge(c *provisioning.Controller, ctx context.Context) error { return c.WaitConverged(ctx, 0) }

func (f fixture) testIdleController(t *testing.T) {
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var reported error
	var controllers []*provisioning.Controller
	config := Config{Pool: f.pool, Name: t.Name(), Lease: 4 * time.Second, OnError: func(err error) { reported = errors.Join(reported, err) }}
	require.NoError(t, Lead(ctx, config, cluster(1, nil), func(term context.Context, c *provisioning.Controller) {
		assert.NoError(t, converge(c, term))
		if controllers = append(controllers, c); len(controllers) == 1 {
			f.set(t, "owner = 'another', expires = now()")
			<-term.Done()
			return
		}
		assert.False(t, controllers[0].Status().Running)
		stop()
	}))
	require.Len(t, controllers, 2)
	require.ErrorIs(t, reported, provisioning.ErrFenced)
}

// SIGTERM comes during two creates. One ends soon, and the other never does.
func (f fixture) testHandOver(t *testing.T) {
	t.Parallel()
	ctx, sigterm := context.WithCancel(t.Context())
	defer sigterm()
	var started atomic.Int32
	require.NoError(t, Lead(ctx, f.config(t), cluster(2, func(calling context.Context, c call) error {
		if started.Add(1) == 2 {
			sigterm()
		}
		<-ctx.Done()
		if pause(calling, 200*time.Millisecond); c.Key.Node == "steady-1" {
			<-calling.Done()
		}
		return calling.Err()
	}), nil))
	repeated := make(chan provisioning.LogicalNodeID, 10)
	leadOnce(t, f.config(t), cluster(2, func(_ context.Context, c call) error { repeated <- c.Key.Node; return nil }), converge)
	require.Len(t, repeated, 1)
	require.EqualValues(t, "steady-1", <-repeated)
}

func (f fixture) testCorrupt(t *testing.T) {
	f.exec("INSERT INTO provisioning_records VALUES ($1, 'shape', 'damaged')", t.Name())
	require.ErrorIs(t, Lead(t.Context(), f.config(t), cluster(1, nil), nil), provisioning.ErrStoreCorrupt)
	require.ErrorIs(t, Delete(t.Context(), f.pool, t.Name()), provisioning.ErrStoreCorrupt)
	require.ErrorIs(t, Import(t.Context(), f.pool, "copy", ReadOnly(f.pool, t.Name())), provisioning.ErrStoreCorrupt)
}

func (f fixture) testImportAndDelete(t *testing.T) {
	const nodes = maxRecords + 1
	ctx, name := t.Context(), t.Name()
	file, err := boltstore.Open(filepath.Join(t.TempDir(), "fleet.db"))
	require.NoError(t, err)
	defer file.Close()
	require.ErrorIs(t, Import(ctx, f.pool, name, file), ErrEmpty)
	var calls atomic.Int32
	config := cluster(nodes, func(context.Context, call) error { calls.Add(1); return nil })
	drive(t, file, config)

	owner := f.open(t)
	require.ErrorIs(t, Import(ctx, f.pool, name, file), provisioning.ErrInUse)
	require.ErrorIs(t, Delete(ctx, f.pool, name), provisioning.ErrInUse)
	require.NoError(t, owner.Close())
	for range 2 {
		require.NoError(t, Import(ctx, f.pool, name, file))
	}
	require.Equal(t, contents(t, file), contents(t, ReadOnly(f.pool, name)))
	require.ErrorIs(t, ReadOnly(f.pool, name).Commit(ctx, nil), fs.ErrPermission)
	require.ErrorIs(t, Delete(ctx, f.pool, name), ErrBilled)
	leadOnce(t, f.config(t), config, func(c *provisioning.Controller, ctx context.Context) error {
		return errors.Join(c.Claim(ctx), converge(c, ctx))
	})
	require.EqualValues(t, nodes, calls.Load(), "no machine is rented again")

	leadOnce(t, f.config(t), config, (*provisioning.Controller).Teardown)
	require.EqualValues(t, 2*nodes, calls.Load())
	require.ErrorIs(t, Import(ctx, f.pool, name, file), provisioning.ErrInUse)
	others := f.exec("SELECT FROM provisioning_records WHERE name <> $1", name)
	for range 2 {
		require.NoError(t, Delete(ctx, f.pool, name))
	}
	require.Equal(t, others, f.exec("SELECT FROM provisioning_records"))
	require.Zero(t, f.exec("SELECT FROM provisioning_stores WHERE name = $1", name))
	require.ErrorIs(t, Import(ctx, f.pool, "copy", ReadOnly(f.pool, name)), ErrEmpty)
}

// drive runs a controller until it has converged.
func drive(t testing.TB, s provisioning.Store, config provisioning.ControllerConfig) {
	config.Store = s
	c, err := provisioning.NewController(config)
	require.NoError(t, err)
	go c.Run(t.Context())
	require.NoError(t, converge(c, t.Context()))
	_, err = c.Close(t.Context())
	require.NoError(t, err)
}

func TestStandbyReportsThatItCannotConnect(t *testing.T) {
	ctx, stop := context.WithCancelCause(t.Context())
	require.NoError(t, Lead(ctx, Config{Pool: poolAt(t, freePort(t)), Name: "a", OnError: stop}, cluster(1, nil), nil))
	require.ErrorIs(t, context.Cause(ctx), syscall.ECONNREFUSED)
}

// The old process loses the store, and leads again only after a younger one has deployed and ended.
func (f fixture) testOldStandby(t *testing.T) {
	t.Parallel()
	leadOnce(t, f.config(t), cluster(1, nil), converge)

	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	config := f.config(t)
	config.Lease = 4 * time.Second
	config.OnError = func(error) {
		leadOnce(t, f.config(t), cluster(3, nil), converge)
	}
	var terms []provisioning.Status
	require.NoError(t, Lead(ctx, config, cluster(1, nil), func(term context.Context, c *provisioning.Controller) {
		assert.NoError(t, converge(c, term))
		if terms = append(terms, c.Status()); len(terms) == 1 {
			f.set(t, "owner = 'another', expires = now()")
			<-term.Done()
			return
		}
		stop()
	}))
	require.Len(t, terms, 2)
	require.Equal(t, 3, terms[1].Ready)
	require.ErrorContains(t, terms[1].NotInForce, "began later")

	leadOnce(t, f.config(t), cluster(1, nil), func(c *provisioning.Controller, ctx context.Context) error {
		assert.NoError(t, converge(c, ctx))
		assert.Equal(t, 1, c.Status().Ready, "a new process with the old code is a deploy")
		return nil
	})
}
