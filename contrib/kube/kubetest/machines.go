// This file gives an operator machines in memory that run programs.

package kubetest

import (
	"context"
	"sync"

	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
)

// Machines are those of package memberstest, for an operator with a kube.Phonehome. They report to the leader of a server.
type Machines struct {
	// Provider has the methods that switch machines off and read their disks. It is nil until a replica has taken the lead.
	*memberstest.Provider

	server *Server
	config memberstest.Config
	once   sync.Once
}

// NewMachines returns machines that cloud rents, and whose commands exec plays; see [memberstest.Config]. They are switched
// off at the end of the test. To move them to another Kubernetes cluster, pass its Server to their Connect.
func (s *Server) NewMachines(cloud *fakebackend.Backend, exec func(context.Context, *memberstest.Process) int) *Machines {
	m := &Machines{server: s, config: memberstest.Config{Cloud: cloud, Exec: exec}}
	s.t.Cleanup(func() {
		m.once.Do(func() {}) // A replica may be just opening them.
		if m.Provider != nil {
			m.Close()
		}
	})
	return m
}

// Open is the Provider of a kube.Phonehome. All machines get the identity of its first call.
func (m *Machines) Open(home *phonehome.Config) (phonehome.Provider, error) {
	m.once.Do(func() {
		m.config.Home = *home
		m.Provider = memberstest.New(m.config)
		m.Connect(m.server)
	})
	return m.Provider, nil
}
