// This file is the cloud of Hetzner. Each cluster has a network and a load balancer, which are named after its run.
// Hetzner refuses a second one of the same name, so a repeated call makes nothing twice.

package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	hetznerprovisioning "github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/members"
)

const (
	apiPort      = 6443
	networkLabel = "kaas-network"
)

// hetzner is a Cloud, and the provider of its machines.
type hetzner struct {
	*hetznerprovisioning.Provider
	client               *hcloud.Client
	location, serverType string
}

func newHetzner(config hetznerprovisioning.Config, location, serverType string) (*hetzner, error) {
	config.Address = sshboot.PrivateAddress
	config.Server = func(req provisioning.CreateLeaseRequest) map[string]any {
		return map[string]any{"networks": []json.Number{json.Number(req.Spec.Shape.ProviderLabels[networkLabel])}}
	}
	provider, err := hetznerprovisioning.New(config)
	client := hcloud.NewClient(hcloud.WithToken(config.Token), hcloud.WithEndpoint(cmp.Or(config.URL, hcloud.Endpoint)),
		hcloud.WithHTTPClient(cmp.Or(config.HTTPClient, http.DefaultClient)))
	return &hetzner{provider, client, location, serverType}, err
}

// CreateLease puts a server into the network of its cluster. Config.Server has no context, so it gets the network as a label.
func (h *hetzner) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	_, data, _ := clusters.FromContext(ctx)
	site, err := siteOf(data)
	if err != nil {
		return provisioning.CreateLeaseResult{}, provisioning.NotStarted(err)
	}
	req.Spec.Shape.ProviderLabels = map[string]string{networkLabel: strconv.FormatInt(site.Network, 10)}
	return h.Provider.CreateLease(ctx, req)
}

func (h *hetzner) Equip(id provisioning.NodeGroupID, g *clusters.Group) {
	g.Machines.Shape = provisioning.NodeShape{Image: "debian-13", InstanceType: h.serverType, Region: h.location}
	g.Members.Program.Setup = script("install")
	if id != controlPlane {
		g.Members.Program.Env["KUBELET"] = "kubelet"
	}
}

func nameOf(run provisioning.RunID) string { return "kaas-" + provisioning.RunToken(run) }

func (h *hetzner) Ensure(ctx context.Context, run provisioning.RunID, servers map[provisioning.ProviderLeaseID]members.Member, workers []members.Member) (Site, error) {
	network, err := h.ensureNetwork(ctx, nameOf(run))
	if err != nil {
		return Site{}, fmt.Errorf("the network: %w", err)
	}
	balancer, err := h.ensureBalancer(ctx, nameOf(run), network)
	if err != nil {
		return Site{}, fmt.Errorf("the load balancer: %w", err)
	}
	site := Site{Endpoint: net.JoinHostPort(balancer.PublicNet.IPv4.IP.String(), strconv.Itoa(apiPort)), Network: network.ID}

	var targets []int64
	for lease, m := range servers {
		id, err := strconv.ParseInt(string(lease), 10, 64)
		if err != nil {
			return site, fmt.Errorf("the server of %s: %w", m.Key.Node, err)
		}
		targets = append(targets, id)
	}
	return site, errors.Join(h.setTargets(ctx, balancer, targets), h.setRoutes(ctx, network, workers))
}

func (h *hetzner) ensureNetwork(ctx context.Context, name string) (*hcloud.Network, error) {
	network, _, err := h.client.Network.GetByName(ctx, name)
	if network != nil || err != nil {
		return network, err
	}
	location, _, err := h.client.Location.GetByName(ctx, h.location)
	if location == nil {
		return nil, cmp.Or(err, fmt.Errorf("there is no location %q", h.location))
	}
	network, _, err = h.client.Network.Create(ctx, hcloud.NetworkCreateOpts{
		Name:    name,
		IPRange: ipRange(10, 0, 0, 8),
		Subnets: []hcloud.NetworkSubnet{{Type: hcloud.NetworkSubnetTypeCloud, IPRange: ipRange(10, 0, 0, 24), NetworkZone: location.NetworkZone}},
	})
	return network, err
}

func ipRange(a, b, c byte, bits int) *net.IPNet {
	return &net.IPNet{IP: net.IPv4(a, b, c, 0), Mask: net.CIDRMask(bits, 32)}
}

// ensureBalancer chooses checks that notice within the 8 seconds for which an API server outlives its readiness.
func (h *hetzner) ensureBalancer(ctx context.Context, name string, network *hcloud.Network) (*hcloud.LoadBalancer, error) {
	balancer, _, err := h.client.LoadBalancer.GetByName(ctx, name)
	if balancer != nil || err != nil {
		return balancer, err
	}
	made, _, err := h.client.LoadBalancer.Create(ctx, hcloud.LoadBalancerCreateOpts{
		Name:             name,
		LoadBalancerType: &hcloud.LoadBalancerType{Name: "lb11"},
		Location:         &hcloud.Location{Name: h.location},
		Network:          network,
		Services: []hcloud.LoadBalancerCreateOptsService{{
			Protocol: hcloud.LoadBalancerServiceProtocolTCP, ListenPort: new(apiPort), DestinationPort: new(apiPort),
			HealthCheck: &hcloud.LoadBalancerCreateOptsServiceHealthCheck{
				Protocol: hcloud.LoadBalancerServiceProtocolHTTP, Port: new(apiPort),
				Interval: new(3 * time.Second), Timeout: new(3 * time.Second), Retries: new(1),
				HTTP: &hcloud.LoadBalancerCreateOptsServiceHealthCheckHTTP{Path: new("/readyz"), TLS: new(true), StatusCodes: []string{"200"}},
			},
		}},
	})
	if err != nil {
		return nil, err
	}
	return made.LoadBalancer, h.client.Action.WaitFor(ctx, made.Action)
}

// setTargets adds before it removes, so that the balancer is never empty in between.
func (h *hetzner) setTargets(ctx context.Context, balancer *hcloud.LoadBalancer, wanted []int64) (err error) {
	var present []int64
	for _, target := range balancer.Targets {
		if target.Server != nil {
			present = append(present, target.Server.Server.ID)
		}
	}
	finish := h.finisher(ctx)
	for _, id := range without(wanted, present) {
		target := hcloud.LoadBalancerAddServerTargetOpts{Server: &hcloud.Server{ID: id}, UsePrivateIP: new(true)}
		err = errors.Join(err, finish(h.client.LoadBalancer.AddServerTarget(ctx, balancer, target)))
	}
	for _, id := range without(present, wanted) {
		err = errors.Join(err, finish(h.client.LoadBalancer.RemoveServerTarget(ctx, balancer, &hcloud.Server{ID: id})))
	}
	return err
}

// setRoutes leads 10.244.N.0/24 to the worker 10.0.0.N, which gives those addresses to its pods; see scripts/kubelet.sh.
func (h *hetzner) setRoutes(ctx context.Context, network *hcloud.Network, workers []members.Member) (err error) {
	var wanted, present []byte
	for _, m := range workers {
		if ip := net.ParseIP(m.Host).To4(); ip != nil {
			wanted = append(wanted, ip[3])
		}
	}
	routeOf := func(n byte) hcloud.NetworkRoute {
		return hcloud.NetworkRoute{Destination: ipRange(10, 244, n, 24), Gateway: net.IPv4(10, 0, 0, n)}
	}
	for _, route := range network.Routes {
		if ip := route.Gateway.To4(); ip != nil && route.Destination.String() == routeOf(ip[3]).Destination.String() {
			present = append(present, ip[3])
		}
	}
	finish := h.finisher(ctx)
	for _, n := range without(present, wanted) {
		err = errors.Join(err, finish(h.client.Network.DeleteRoute(ctx, network, hcloud.NetworkDeleteRouteOpts{Route: routeOf(n)})))
	}
	for _, n := range without(wanted, present) {
		err = errors.Join(err, finish(h.client.Network.AddRoute(ctx, network, hcloud.NetworkAddRouteOpts{Route: routeOf(n)})))
	}
	return err
}

// finisher returns a function that waits for the action of a call. Hetzner locks a resource until then.
func (h *hetzner) finisher(ctx context.Context) func(*hcloud.Action, *hcloud.Response, error) error {
	return func(action *hcloud.Action, _ *hcloud.Response, err error) error {
		if err != nil {
			return err
		}
		return h.client.Action.WaitFor(ctx, action)
	}
}

func without[T comparable](all, others []T) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return slices.Contains(others, x) })
}

func (h *hetzner) Remove(ctx context.Context, run provisioning.RunID) error {
	balancer, _, err := h.client.LoadBalancer.GetByName(ctx, nameOf(run))
	if balancer != nil {
		var deletion hcloud.LoadBalancerDeleteResult
		if deletion, _, err = h.client.LoadBalancer.DeleteWithResult(ctx, balancer); err == nil {
			err = h.client.Action.WaitFor(ctx, deletion.Action) // until then, it is in the network
		}
	}
	if err != nil {
		return fmt.Errorf("the load balancer: %w", err)
	}
	network, _, err := h.client.Network.GetByName(ctx, nameOf(run))
	if network != nil {
		_, err = h.client.Network.Delete(ctx, network)
	}
	if err != nil {
		return fmt.Errorf("the network: %w", err)
	}
	return nil
}
