package kube

import (
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/contrib/kube/internal/secretstore"
	"github.com/swactor/provisioning/fakebackend"
	library "github.com/swactor/provisioning/internal/conditions/action"
	"github.com/swactor/provisioning/internal/conditions/reasons"
)

type anyObject struct{ corev1.ConfigMap }

func (*anyObject) ClusterStatus() *Status { return new(Status) }

func TestEachRemedyOfTheLibraryHasACommand(t *testing.T) {
	manager, err := clusters.Open(t.Context(), clusters.Config{Backend: fakebackend.New(fakebackend.Config{}), Store: new(fakebackend.Store)})
	require.NoError(t, err)
	s := &syncer{fleets: new(Fleets), term: &term{Manager: manager, store: new(secretstore.Store)}, tracked: new(tracked), object: new(anyObject)}
	for _, r := range reasons.All() {
		require.Contains(t, translations, library.Action(r.Action))
		// The operator lacks a Config.Phonehome, and has no action for the remedies that only hooks need.
		isCall := r.Func != "" && r != reasons.UsePhonehome && r != reasons.Forget && r != reasons.SupplyData
		isRestore := r == reasons.RestoreStore || r == reasons.RestoreIdentity
		r.Func = ""
		require.Equal(t, isCall || isRestore, s.translate(r, clusters.Cluster{}).command != "", r.Action)
	}
	require.Len(t, translations, len(reasons.All()))
	require.Equal(t, remedy{text: "act"}, s.translate(condition.Remedy{Action: "OfALaterRelease", Text: "act"}, clusters.Cluster{}))
}
