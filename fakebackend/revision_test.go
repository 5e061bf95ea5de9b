package fakebackend_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

func TestTheRevisionChangesWithTheMachines(t *testing.T) {
	b := fakebackend.New(fakebackend.Config{})
	require.Zero(t, b.Revision())
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	for _, change := range []func(){func() { b.Add(key) }, func() { b.Kill(key.Node) }, func() { b.Remove(key.Node) }} {
		machines, revision := b.Machines(), b.Revision()
		b.AdvanceTo(b.Now().Add(1))
		require.Equal(t, revision, b.Revision())
		change()
		require.NotEqual(t, machines, b.Machines())
		require.NotEqual(t, revision, b.Revision())
	}
}
