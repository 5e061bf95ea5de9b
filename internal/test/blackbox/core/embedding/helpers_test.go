// Package embedding_test uses the library from a program that has its own loop, a reconcile function, or many clusters.
package embedding_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

var start = time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC) // that of fakebackend and of synctest

func workers(run p.RunID, count int, image string) p.ClusterShape {
	return p.ClusterShape{RunID: run, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: count, Shape: p.NodeShape{Image: image}}}}
}

func newDriver(t require.TestingT, shape p.ClusterShape, config p.Config) *p.ClusterDriver {
	driver, err := p.NewClusterDriver(shape, config)
	require.NoError(t, err)
	return driver
}

// inline returns an executor that makes its calls within Submit.
func inline(t require.TestingT, backend p.EffectBackend, deliver func(p.Observation)) *p.Executor {
	executor, err := p.NewExecutor(backend, p.ExecutorConfig{Deliver: deliver, Go: func(f func()) { f() }})
	require.NoError(t, err)
	return executor
}

func drive(t require.TestingT, driver *p.ClusterDriver, executor p.EffectExecutor, now time.Time) {
	_, err := driver.DriveUntilBlocked(now, executor)
	require.NoError(t, err)
}

// queue is an executor of the user that sends each effect to another one as JSON.
type queue struct{ p.EffectExecutor }

func (q queue) Submit(effect p.Effect) (bool, error) {
	text, err := json.Marshal(effect)
	var received p.Effect
	if err := errors.Join(err, json.Unmarshal(text, &received)); err != nil {
		return false, err
	}
	return q.EffectExecutor.Submit(received)
}

// captureLog collects what the default logger writes during a test.
func captureLog(t *testing.T) *bytes.Buffer {
	log, before := new(bytes.Buffer), slog.Default()
	slog.SetDefault(slog.New(slog.NewTextHandler(log, nil)))
	t.Cleanup(func() { slog.SetDefault(before) })
	return log
}
