// This file is the service: the Spec for a request, and the hooks. All its state is in the Specs of the manager.

package main

import (
	"context"
	"crypto/cipher"
	"embed"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
)

//go:embed scripts
var scripts embed.FS

const (
	controlPlane provisioning.NodeGroupID = "control-plane"

	maxWorkers = 80                   // a network of Hetzner takes 100 machines, and a rollout needs some of those
	maxAge     = 180 * 24 * time.Hour // of a control-plane machine, whose certificates last a year
)

var validPool = regexp.MustCompile(`^[a-z]([a-z0-9-]{0,30}[a-z0-9])?$`) // it is a part of the name of a Node

// Cloud has what differs between Hetzner and local machines.
type Cloud interface {
	// Equip says which machines a group gets, and how they get their programs.
	Equip(id provisioning.NodeGroupID, g *clusters.Group)
	// Ensure makes the network and the balancer of a run, or finds them. The balancer then leads to exactly these
	// servers, and the network to the pods of these workers.
	Ensure(ctx context.Context, run provisioning.RunID, servers map[provisioning.ProviderLeaseID]members.Member, workers []members.Member) (Site, error)
	// Remove removes them. It succeeds if they are gone already.
	Remove(ctx context.Context, run provisioning.RunID) error
}

// Site is where a cluster is.
type Site struct {
	Endpoint string `json:"endpoint"`         // the host and the port of its balancer
	Network  int64  `json:"network,omitzero"` // the ID of its network
}

// Service runs a Kubernetes cluster for each customer.
type Service struct {
	*clusters.Manager
	Cloud     Cloud
	Sealer    cipher.AEAD   // from cipher.NewGCMWithRandomNonce, with a key that is not in the store
	Versions  []string      // those on offer, such as 1.34.3
	Tolerance time.Duration // how long a machine may be unhealthy before it is replaced
}

// Request is what a customer asks for.
type Request struct {
	Version string                           `json:"version"`
	Pools   map[provisioning.NodeGroupID]int `json:"pools"` // the number of workers in each
}

// Open gives the service its manager. The caller serves and runs that.
func (s *Service) Open(ctx context.Context, config clusters.Config) (err error) {
	config.Admit, config.Secrets = s.admit, s.secrets
	config.Ensure, config.Finalize = s.ensure, s.finalize
	config.Drain, config.Check = s.drain, s.check
	config.Configure = func(_ string, c *provisioning.ControllerConfig) { c.CheckInterval = min(time.Minute, s.Tolerance/3) }
	s.Manager, err = clusters.Open(ctx, config)
	return err
}

// Put creates, resizes or upgrades a cluster. Its Spec has no Data, so the cluster keeps what ensure has stored.
func (s *Service) Put(ctx context.Context, name string, r Request) error {
	servers := s.group(controlPlane, 3, r.Version, members.Commands{
		Command: script("control-plane"), Health: script("control-plane-check"), Change: script("control-plane-change"),
	})
	servers.Members.Membership = members.Quorum
	servers.Members.Switchover = true // a successor joins before a member leaves
	servers.Machines.Health.MaxAgeSeconds = int(maxAge.Seconds())
	groups := clusters.Groups{controlPlane: servers}

	var workers int
	for id, count := range r.Pools {
		if id == controlPlane || !validPool.MatchString(string(id)) {
			return invalid("the name of a pool must match %s, and must not be %s", validPool, controlPlane)
		}
		if count < 0 || count > maxWorkers-workers {
			return invalid("all pools together may have 0 to %d workers", maxWorkers)
		}
		workers += count
		// Workers use the balancer. With a Change command, new addresses of the control plane do not restart them.
		pool := s.group(id, count, r.Version, members.Commands{
			Command: script("worker"), Health: script("worker-check"), CheckOnce: true, Change: []string{"true"},
		})
		pool.Members.Program.Env["CLUSTER"] = name
		pool.Members.Needs = []provisioning.NodeGroupID{controlPlane}
		pool.Members.After = []provisioning.NodeGroupID{controlPlane} // a kubelet must not be newer than an API server
		pool.RetryPolicy.DrainTimeout = s.Tolerance                   // for a kubelet that ignores SIGTERM; the pods are gone by then
		groups[id] = pool
	}
	return s.Apply(ctx, name, clusters.Spec{Groups: groups})
}

// group puts the version into the boot, so that a new version replaces the machines.
func (s *Service) group(id provisioning.NodeGroupID, count int, version string, commands members.Commands) (g clusters.Group) {
	g.Machines.Count = count
	g.Machines.Boot.Env = map[string]string{"KUBERNETES_VERSION": version}
	g.Machines.Health.ToleranceSeconds = int(s.Tolerance.Seconds())
	g.Members.WaitForAddress = true
	g.Members.Program = &members.Program{Commands: commands, Files: scripts, Env: make(map[string]string)}
	s.Cloud.Equip(id, &g)
	return g
}

func script(name string) []string {
	return []string{"sh", "-c", `exec bash "$SWACTOR_FILES/scripts/$0.sh"`, name}
}

func versionOf(spec clusters.Spec) string {
	return spec.Groups[controlPlane].Machines.Boot.Env["KUBERNETES_VERSION"]
}

// nodeOf returns the name of a machine's Node. scripts/common.sh derives the same.
func nodeOf(key provisioning.ExternalKey) string { return fmt.Sprintf("%s-%d", key.Node, key.Attempt) }

func invalid(format string, args ...any) error {
	return fmt.Errorf("%w: %s", provisioning.ErrInvalidConfig, fmt.Sprintf(format, args...))
}

// admit keeps the versions of a cluster within the skew that Kubernetes supports.
func (s *Service) admit(_ context.Context, name string, spec clusters.Spec, _ map[string]clusters.Spec) error {
	present, _ := s.Get(name) // a new cluster has no version
	from, to := versionOf(present.Spec), versionOf(spec)
	if isNew := from == ""; (isNew || from != to) && !slices.Contains(s.Versions, to) {
		return invalid("the version must be one of %v", s.Versions)
	} else if isNew {
		return nil
	}
	step := int(version.MustParse(to).Minor()) - int(version.MustParse(from).Minor())
	if step < 0 || step > 1 {
		return invalid("version %s cannot follow %s, because a cluster moves up by one minor version at a time", to, from)
	}
	if step == 1 && present.Condition.State != condition.Ready {
		return errors.New("only a cluster that is ready can move to the next minor version")
	}
	// A pool without machines has no old version to keep until the control plane is done.
	mayUpgrade := step == 1 || present.Conditions[controlPlane].State != condition.Ready
	for id, g := range spec.Groups {
		if mayUpgrade && g.Machines.Count > 0 && present.Spec.Groups[id].Machines.Count == 0 {
			return fmt.Errorf("pool %s can get its first workers only while the control plane is ready, and keeps its minor version", id)
		}
	}
	return nil
}

// ensure keeps the balancer on the machines that serve. Its first call also makes the keys of the cluster.
func (s *Service) ensure(ctx context.Context, _ string, c clusters.Cluster) ([]byte, error) {
	servers := make(map[provisioning.ProviderLeaseID]members.Member)
	billed := c.Controller.Billed()
	for _, m := range members.List(c.Controller, controlPlane) {
		i := slices.IndexFunc(billed, func(slot provisioning.BilledSlot) bool { return slot.Key == m.Key })
		if i >= 0 && isInService(m) { // even if it is suspected, because the balancer has faster checks of its own
			servers[billed[i].Lease] = m
		}
	}
	site, err := s.Cloud.Ensure(ctx, c.RunID, servers, workersOf(c))
	if err != nil {
		return nil, err
	}
	if len(c.Spec.Data) == 0 {
		return newData(s.Sealer, c.RunID, site)
	}
	stored, err := siteOf(c.Spec.Data)
	if err == nil && stored != site {
		err = fmt.Errorf("the network or the balancer has been made anew as %+v, but the machines and their certificates have %+v", site, stored)
	}
	return nil, err
}

func (s *Service) finalize(ctx context.Context, _ string, c clusters.Cluster) error {
	return s.Cloud.Remove(ctx, c.RunID)
}

// secrets gives the keys to the control plane. A worker gets only a token of its own; see Service.Join.
func (s *Service) secrets(ctx context.Context, _ string, id provisioning.NodeGroupID) (map[string]string, error) {
	run, data, _ := clusters.FromContext(ctx)
	if id != controlPlane || len(data) == 0 { // a cluster gets no machine before it has its data
		return nil, nil
	}
	a, err := openData(s.Sealer, run, data)
	return map[string]string{
		"ENDPOINT": a.Endpoint, "CA": a.CA, "ETCD_CA": a.EtcdCA, "FRONT_PROXY_CA": a.FrontProxyCA, "SERVICE_ACCOUNT_KEY": a.ServiceAccountKey,
	}, err
}

// drain evicts the pods of a worker. It holds the machine without a deadline, because the end of the machine would break
// the disruption budgets that it is waiting for.
func (s *Service) drain(ctx context.Context, _ string, c clusters.Cluster, m members.Member) error {
	if c.Deleting || c.InGroup(controlPlane)(m.Key) { // there is nowhere to go, or there are no pods
		return nil
	}
	if err := s.withAPI(c, func(api *api) error { return api.drain(ctx, nodeOf(m.Key)) }); err != nil {
		return fmt.Errorf("%w: %w", provisioning.ErrDrainHeld, err)
	}
	return nil
}

// check accuses the workers whose Nodes are not ready. It also deletes the Nodes of machines that are gone, which drain
// cannot do, because a lost machine gets no drain.
func (s *Service) check(ctx context.Context, _ string, c clusters.Cluster) (map[provisioning.ExternalKey]string, error) {
	if c.Deleting || !slices.ContainsFunc(members.List(c.Controller, controlPlane), isInService) {
		return nil, nil
	}
	accused := make(map[provisioning.ExternalKey]string)
	return accused, s.withAPI(c, func(api *api) error {
		workers := workersOf(c) // before the Nodes, so that each one that has started has its Node
		nodes, err := api.nodes(ctx)
		if err != nil {
			return err
		}
		for _, m := range workers {
			if isInService(m) && !nodes[nodeOf(m.Key)].isReady {
				accused[m.Key] = "its Node is missing or not ready"
			}
		}
		for _, slot := range c.Controller.Billed() { // after the Nodes, so that no new machine is missing
			delete(nodes, nodeOf(slot.Key))
		}
		for name, node := range nodes {
			if !node.isReady || node.isCordoned { // any other may be that of a machine which a restored store lacks
				err = errors.Join(err, api.deleteNode(ctx, name))
			}
		}
		return err
	})
}

func isInService(m members.Member) bool { return m.State == members.Up || m.State == members.Suspected }

func workersOf(c clusters.Cluster) (workers []members.Member) {
	for id := range c.Conditions { // unlike the Spec, these include a removed pool that still has machines
		if id != controlPlane {
			workers = append(workers, members.List(c.Controller, id)...)
		}
	}
	return workers
}

// errNotJoining refuses a token to a machine that needs none.
var errNotJoining = errors.New("only a worker of this cluster that is starting gets a token")

// Join returns a kubeconfig with which a new worker can ask for its certificate. Its token expires after 15 minutes.
func (s *Service) Join(ctx context.Context, name string, key provisioning.ExternalKey) (kubeconfig []byte, err error) {
	c, err := s.Get(name)
	if err != nil {
		return nil, err
	}
	if !slices.ContainsFunc(workersOf(c), func(m members.Member) bool { return m.Key == key && m.State == members.Starting }) {
		return nil, errNotJoining
	}
	err = s.withAPI(c, func(api *api) error {
		kubeconfig, err = api.bootstrapKubeconfig(ctx, nodeOf(key), 15*time.Minute)
		return err
	})
	return kubeconfig, err
}

// Kubeconfig returns a kubeconfig for the customer. Kubernetes cannot revoke a certificate, so it expires after a day.
func (s *Service) Kubeconfig(name string) ([]byte, error) {
	c, err := s.Get(name)
	if err != nil {
		return nil, err
	}
	a, err := openData(s.Sealer, c.RunID, c.Spec.Data)
	if err != nil {
		return nil, err
	}
	user, err := a.user("customer", "kaas:administrators", 24*time.Hour)
	if err != nil {
		return nil, err
	}
	return a.kubeconfig(user)
}

// RemoveNode drains one worker, and makes its pool smaller by one.
func (s *Service) RemoveNode(ctx context.Context, name, node string) error {
	c, err := s.Get(name)
	if err != nil {
		return err
	}
	for _, m := range workersOf(c) {
		if nodeOf(m.Key) == node {
			return s.Release(ctx, name, m.Key)
		}
	}
	return fmt.Errorf("%w: the cluster has no worker %q", clusters.ErrNotFound, node)
}
