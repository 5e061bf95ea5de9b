// This file has a mock of Hetzner's networks and load balancers, which is written from the types of its SDK.

package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync"
	"testing"

	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	hetznerprovisioning "github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/members"
)

// mock is an http.RoundTripper. It is sold out of servers, but notes the networks for which they are asked.
type mock struct {
	*http.ServeMux
	mu        sync.Mutex
	networks  map[int64]*schema.Network
	balancers map[int64]*schema.LoadBalancer
	asked     map[int64]bool // the networks in the creates of servers
	lastID    int64
	changes   int // counts the calls that are not reads
	lostAt    int // the change whose answer is lost
}

func (m *mock) RoundTrip(r *http.Request) (*http.Response, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/json")
	m.ServeHTTP(w, r)
	if r.Method != http.MethodGet {
		if m.changes++; m.changes == m.lostAt {
			return nil, fmt.Errorf("the answer to %s is lost", r.URL.Path)
		}
	}
	response := w.Result()
	response.Request = r
	return response, nil
}

type object = map[string]any

// route adds a call whose request is a T. It answers with a finished action, besides the result of f.
func route[T any](t *testing.T, m *mock, pattern string, f func(id int64, name string, request T) object) {
	m.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		var request T
		if r.Method == http.MethodPost {
			assert.NoError(t, json.NewDecoder(r.Body).Decode(&request))
		}
		id, _ := strconv.ParseInt(r.PathValue("id"), 10, 64) // not each path has one
		answer := object{"action": schema.Action{ID: 1, Status: "success"}}
		maps.Copy(answer, f(id, r.URL.Query().Get("name"), request))
		if answer["error"] != nil {
			w.WriteHeader(http.StatusPreconditionFailed)
		}
		assert.NoError(t, json.NewEncoder(w).Encode(answer))
	})
}

func newMock(t *testing.T) *mock {
	m := &mock{ServeMux: http.NewServeMux(), networks: map[int64]*schema.Network{}, balancers: map[int64]*schema.LoadBalancer{}, asked: map[int64]bool{}}
	type none = struct{}
	route(t, m, "GET /locations", func(_ int64, name string, _ none) object {
		return object{"locations": []schema.Location{{ID: 1, Name: name, NetworkZone: "eu-central"}}}
	})
	route(t, m, "GET /servers", func(int64, string, none) object {
		return object{"servers": []none{}, "meta": schema.Meta{Pagination: &schema.MetaPagination{Page: 1, LastPage: 1}}}
	})
	route(t, m, "POST /servers", func(_ int64, _ string, r struct{ Networks []int64 }) object {
		for _, id := range r.Networks {
			m.asked[id] = true
		}
		return object{"error": schema.Error{Code: "resource_unavailable", Message: "sold out"}}
	})

	route(t, m, "GET /networks", func(_ int64, name string, _ none) object {
		return object{"networks": slices.DeleteFunc(slices.Collect(maps.Values(m.networks)), func(n *schema.Network) bool { return n.Name != name })}
	})
	route(t, m, "POST /networks", func(_ int64, _ string, r schema.NetworkCreateRequest) object {
		m.lastID++
		m.networks[m.lastID] = &schema.Network{ID: m.lastID, Name: r.Name, IPRange: r.IPRange, Subnets: r.Subnets}
		return object{"network": m.networks[m.lastID]}
	})
	route(t, m, "POST /networks/{id}/actions/add_route", func(id int64, _ string, r schema.NetworkRoute) object {
		m.networks[id].Routes = append(m.networks[id].Routes, r)
		return nil
	})
	route(t, m, "POST /networks/{id}/actions/delete_route", func(id int64, _ string, r schema.NetworkRoute) object {
		m.networks[id].Routes = without(m.networks[id].Routes, []schema.NetworkRoute{r})
		return nil
	})
	route(t, m, "DELETE /networks/{id}", func(id int64, _ string, _ none) object {
		delete(m.networks, id)
		return nil
	})

	route(t, m, "GET /load_balancers", func(_ int64, name string, _ none) object {
		return object{"load_balancers": slices.DeleteFunc(slices.Collect(maps.Values(m.balancers)), func(b *schema.LoadBalancer) bool { return b.Name != name })}
	})
	route(t, m, "POST /load_balancers", func(_ int64, _ string, r schema.LoadBalancerCreateRequest) object {
		assert.Contains(t, m.networks, *r.Network)
		m.lastID++
		b := &schema.LoadBalancer{ID: m.lastID, Name: r.Name}
		b.PublicNet.IPv4.IP = fmt.Sprint("192.0.2.", m.lastID)
		m.balancers[b.ID] = b
		return object{"load_balancer": b}
	})
	route(t, m, "POST /load_balancers/{id}/actions/add_target", func(id int64, _ string, r schema.LoadBalancerTarget) object {
		assert.True(t, r.UsePrivateIP, "an API server listens only in its network")
		m.balancers[id].Targets = append(m.balancers[id].Targets, r)
		return nil
	})
	route(t, m, "POST /load_balancers/{id}/actions/remove_target", func(id int64, _ string, r schema.LoadBalancerTarget) object {
		m.balancers[id].Targets = slices.DeleteFunc(m.balancers[id].Targets, func(target schema.LoadBalancerTarget) bool { return target.Server.ID == r.Server.ID })
		return nil
	})
	route(t, m, "DELETE /load_balancers/{id}", func(id int64, _ string, _ none) object {
		delete(m.balancers, id)
		return nil
	})
	return m
}

func (m *mock) cloud(t *testing.T, script func(provisioning.CreateLeaseRequest) string) *hetzner {
	config := hetznerprovisioning.Config{Token: "token", URL: "http://hetzner.invalid", HTTPClient: &http.Client{Transport: m}, Script: script}
	h, err := newHetzner(config, "nbg1", "cpx22")
	require.NoError(t, err)
	return h
}

// contents describes all that the account has.
func (m *mock) contents() (all []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, network := range m.networks {
		all = append(all, "network")
		for _, r := range network.Routes {
			all = append(all, r.Destination+" via "+r.Gateway)
		}
	}
	for _, balancer := range m.balancers {
		all = append(all, "balancer")
		for _, target := range balancer.Targets {
			all = append(all, fmt.Sprint("target ", target.Server.ID))
		}
	}
	return all
}

func TestHetznerMakesNothingTwiceAndLeavesNothingWhenAnAnswerIsLost(t *testing.T) {
	const changes = 12 // of the whole story
	for lostAt := range changes + 1 {
		m := newMock(t)
		m.lostAt = lostAt
		h := m.cloud(t, func(provisioning.CreateLeaseRequest) string { return "" })
		twice := func(f func() error) {
			if f() != nil {
				require.NoError(t, f())
			}
		}
		ensure := func(servers map[provisioning.ProviderLeaseID]members.Member, workers ...members.Member) {
			twice(func() error {
				site, err := h.Ensure(t.Context(), "run", servers, workers)
				if err == nil {
					require.Equal(t, Site{Endpoint: "192.0.2.2:6443", Network: 1}, site)
				}
				return err
			})
		}

		ensure(map[provisioning.ProviderLeaseID]members.Member{"11": {}, "12": {}}, members.Member{Host: "10.0.0.5"}, members.Member{Host: "10.0.0.6"})
		ensure(map[provisioning.ProviderLeaseID]members.Member{"12": {}, "13": {}}, members.Member{Host: "10.0.0.6"}, members.Member{Host: "10.0.0.7"})
		require.NoError(t, h.Remove(t.Context(), "another run"))
		require.ElementsMatch(t, []string{"network", "10.244.6.0/24 via 10.0.0.6", "10.244.7.0/24 via 10.0.0.7", "balancer", "target 12", "target 13"}, m.contents())

		twice(func() error { return h.Remove(t.Context(), "run") })
		require.Empty(t, m.contents())
		require.Equal(t, changes, m.changes)
	}
}
