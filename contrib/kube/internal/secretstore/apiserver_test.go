//go:build apiserver

package secretstore

import (
	"testing"

	"github.com/stretchr/testify/require"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning/contrib/kube/kubetest/controlplane"
)

func TestOnARealServer(t *testing.T) {
	plane, err := controlplane.Start(t.TempDir())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plane.Stop()) })
	_, err = plane.Run(t.Context(), "kubectl wait namespace/default --for=create --timeout=5m")
	require.NoError(t, err)
	c, err := client.New(plane.Config, client.Options{})
	require.NoError(t, err)

	t.Run("contract", func(t *testing.T) { checkStore(t, c) })
	t.Run("large record", func(t *testing.T) { checkLargeRecord(t, c) })
}
