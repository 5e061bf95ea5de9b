package kube

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube/internal/secretstore"
	"github.com/swactor/provisioning/fakebackend"
)

type anyObject struct{ corev1.ConfigMap }

func (*anyObject) ClusterStatus() *Status { return new(Status) }

// The library keeps its remedies in an internal package, so this test reads their source.
func TestEachRemedyOfTheLibraryHasACommand(t *testing.T) {
	source, err := os.ReadFile("../../internal/conditions/reasons/remedies.go")
	require.NoError(t, err)
	calls := regexp.MustCompile(`Func: "([\w.]+)"`).FindAllStringSubmatch(string(source), -1)
	require.NotEmpty(t, calls)

	manager, err := clusters.Open(t.Context(), clusters.Config{Backend: fakebackend.New(fakebackend.Config{}), Store: new(fakebackend.Store)})
	require.NoError(t, err)
	s := &syncer{fleets: new(Fleets), term: &term{Manager: manager, store: new(secretstore.Store)}, tracked: new(tracked), object: new(anyObject)}
	for _, call := range calls {
		needsCode := call[1] == "Manager.Handler" // The operator lacks a Config.Phonehome.
		r := s.translate(condition.Remedy{Text: "act", Func: call[1]}, clusters.Cluster{})
		require.Equal(t, needsCode, r.command == "", call[1])
	}
}
