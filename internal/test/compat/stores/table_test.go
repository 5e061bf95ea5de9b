package stores

import (
	"slices"

	"github.com/swactor/provisioning/fakebackend"
)

var scenarios = slices.Concat(
	controllerScenarios,
	healthScenarios,
	lossScenarios,
	defaultsScenarios,
	poolScenarios,
	reserveScenarios,
	scalerScenarios,
	systemScenarios,
	keeperScenarios,
	clusterScenarios,
	troubleScenarios,
	deployScenarios,
	hookScenarios,
	repairScenarios,
	originScenarios,
	serviceScenarios,
	blameScenarios,
	outputScenarios,
)

// withLeases completes a snapshot of 029b608a, which has only the keys of its machines. They came from package fakebackend,
// which derives all else from those.
func withLeases(s snapshot) snapshot {
	provider := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
	for i := range s.Machines {
		if m := &s.Machines[i]; m.Lease == "" {
			same := provider.Add(m.Key)
			m.Lease, m.Endpoint = same.Lease, same.Endpoint
			m.Token, m.Label = m.Key.Token(), m.Key.Label()
		}
	}
	return s
}
