package fakebackend_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestCheckerFindsADeadAgent(t *testing.T) {
	h := newJobHost(t)
	h.wait(time.Minute)
	checker, req := fakebackend.Checker{Drainer: h.Drainer}, provisioning.CheckNodeRequest{Key: h.key}
	job, err := h.StartJob(h.key, 0)
	require.NoError(t, err)
	require.NoError(t, checker.CheckNode(t.Context(), req))

	require.Equal(t, 1, h.KillAgent("w-0"))
	require.ErrorIs(t, checker.CheckNode(t.Context(), req), fakebackend.ErrNoAgent)
	require.Equal(t, fakebackend.JobLost, job.State())
	require.NoError(t, h.drain(), "the machine lives, and has no work")
}
