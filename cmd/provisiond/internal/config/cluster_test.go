package config

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

func TestEachClusterKeyGivesTheBootOfMembers(t *testing.T) {
	for keys, want := range map[string]members.Commands{
		"needs: [g]":                             {},
		"membership: gang":                       {},
		"healthCommand: [ok, -q]":                {Health: []string{"ok", "-q"}},
		"changeCommand: [prune]":                 {Change: []string{"prune"}},
		"membership: quorum, healthCommand: [a]": {Health: []string{"a"}},
	} {
		g := parsed(t, head+"groups: {g: {count: 3, command: [serve], env: {A: b}, secretFiles: {TOKEN: token}, "+keys+"}}").Groups[0]
		want.Command = []string{"serve"}
		boot := members.Boot(want)
		boot.Env["A"] = "b"
		assert.Equal(t, boot, g.Spec.Boot, keys)
		assert.Contains(t, g.Secrets, "TOKEN", keys)
	}
}

func TestANeededGroupKeepsItsBoot(t *testing.T) {
	const db = head + "groups:\n  db: {count: 1, command: [db], readyCommand: [ok]}\n"
	needed := parsed(t, db+"  app: {count: 1, command: [app], needs: [db]}").Group("db")
	assert.Equal(t, parsed(t, db).Group("db").Spec.Boot, needed.Spec.Boot)
}

func TestDefaultsOfACluster(t *testing.T) {
	const zones = "alternatives: [{name: a, pricePerHour: 0.1}, {name: b, pricePerHour: 9, shape: {zone: b}}]"
	all := provisioning.Percent(100)
	for why, c := range map[string]struct {
		group    string
		needed   bool
		rollout  provisioning.Rollout
		together bool
	}{
		"a quorum":                     {group: "count: 3, membership: quorum, healthCommand: [a]", rollout: provisioning.Rollout{MaxUnavailable: 1}},
		"an empty quorum":              {group: "count: 0, membership: quorum, healthCommand: [a]", rollout: provisioning.Rollout{MaxUnavailable: 1}},
		"a gang":                       {group: "count: 3, membership: gang", rollout: provisioning.Rollout{MaxUnavailable: all}},
		"a gang with alternatives":     {group: "count: 3, membership: gang, capacity: {" + zones + "}", rollout: provisioning.Rollout{MaxUnavailable: all}, together: true},
		"a gang with its own settings": {group: "count: 3, membership: gang, rollout: {maxUnavailable: 1}, capacity: {together: false, " + zones + "}", rollout: provisioning.Rollout{MaxUnavailable: 1}},
		"a head":                       {group: "count: 1", needed: true, rollout: provisioning.Rollout{MaxUnavailable: 1}},
		"a head that is switched off":  {group: "count: 0", needed: true, rollout: provisioning.Rollout{MaxUnavailable: 1}},
		"a head with its own surge":    {group: "count: 1, rollout: {surge: 1}", needed: true, rollout: provisioning.Rollout{Surge: 1}},
		"two that are needed":          {group: "count: 2", needed: true},
		"one that needs itself":        {group: "count: 1, needs: [g]"},
	} {
		text := head + "groups:\n  g: {command: [a], " + c.group + "}\n"
		if c.needed {
			text += "  app: {count: 1, command: [a], needs: [g]}"
		}
		spec := parsed(t, text).Group("g").Spec
		assert.Equal(t, c.rollout, spec.Rollout, why)
		assert.Equal(t, c.together, spec.Capacity.Together, why)
	}
	gang := parsed(t, head+"maxSpendPerHour: 0.3\ngroups: {g: {command: [a], count: 3, membership: gang, capacity: {"+zones+"}}}").Groups[0]
	assert.Equal(t, 3, gang.Members.Count, "its cheapest alternative just fits under the cap")
}

func TestAProviderGivesTheAddressThatTheFileChooses(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"server": {"id": 1, "status": "running", "public_net": {"ipv4": {"ip": "192.0.2.1"}}, "private_net": [{"ip": "10.0.0.7"}]}}`)
	}))
	defer server.Close()
	for key, want := range map[string]string{"": "192.0.2.1", ", address: private": "10.0.0.7"} {
		provider := open(t, t.TempDir(), `hetzner: {tokenFile: token, url: "`+server.URL+`", networks: [7]`+key+"}", "{image: debian-12, instanceType: cx23}")
		found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Lease: "1"})
		require.NoError(t, err)
		require.NotNil(t, found.Endpoint, found.Reason)
		assert.Equal(t, want, found.Endpoint.Host)
	}
}

func TestClusterExamples(t *testing.T) {
	for path, want := range map[string][]members.Group{
		"etcd.yaml":             {{ID: "etcd", Membership: members.Quorum}, {ID: "app", Needs: []provisioning.NodeGroupID{"etcd"}}},
		"head-and-workers.yaml": {{ID: "head"}, {ID: "worker", Needs: []provisioning.NodeGroupID{"head"}}},
		"gang.yaml":             {{ID: "train", Membership: members.Gang, Count: 4}},
	} {
		f, err := Read("../../examples/" + path)
		require.NoError(t, err)
		var groups []members.Group
		for _, g := range f.Groups {
			groups = append(groups, *g.Members)
		}
		for i := range want {
			want[i].WaitForAddress = true
		}
		assert.Equal(t, want, groups)
	}
}

func TestTheKeysOfAQuorumLeaveItsMachinesAsTheyAre(t *testing.T) {
	const group = "groups: {db: {count: 1, command: [db], healthCommand: [ok]%s}}"
	plain := parsed(t, head+fmt.Sprintf(group, "")).Group("db")
	f := parsed(t, head+fmt.Sprintf(group, ", membership: quorum, leaveCommand: [move, -all], bootTimeout: 3h"))
	g := f.Group("db")
	assert.Equal(t, plain.Spec.Boot, g.Spec.Boot)
	assert.Equal(t, &members.Group{ID: "db", Membership: members.Quorum, Leave: []string{"move", "-all"}}, g.Members)
	assert.Equal(t, 3*time.Hour, f.RetryPolicy(g).BootstrapTimeout)
	ci, err := parseEdited(t.TempDir(), "    jobs:", "    bootTimeout: 45m\n    jobs:")
	require.NoError(t, err)
	assert.Equal(t, 45*time.Minute, ci.RetryPolicy(ci.Group("ci")).BootstrapTimeout)
}

func TestWarningsOfAQuorum(t *testing.T) {
	const jobs, quorum = "jobs: {labels: [linux], max: 9}", "command: [db]\n    healthCommand: [ok]\n    membership: quorum\n    "
	warnings := func(keys string) string { return warningsOf(t, t.TempDir(), jobs, quorum+keys, "systems:", "#") }
	assert.Empty(t, warnings("count: 1"))
	assert.Empty(t, warnings("count: 3\n    health: {maxAgeSeconds: 24h}"))
	assert.Contains(t, warnings("count: 2\n    health: {maxAgeSeconds: 24h}"), "maxAgeSeconds: replaces nothing in a quorum of one or two")
}

func TestMaxRestIsForAGang(t *testing.T) {
	const group = head + "groups: {g: {count: 2, command: [train], %s}}"
	assert.Equal(t, 5*time.Minute, parsed(t, fmt.Sprintf(group, "membership: gang, maxRest: 5m")).Groups[0].Members.MaxRest)
	for keys, want := range map[string]string{"maxRest: 5m": "is for a gang", "membership: gang, maxRest: 0s": "must be positive"} {
		_, err := Parse(fmt.Appendf(nil, group, keys), "p.yaml")
		assert.ErrorContains(t, err, "groups.g.maxRest: "+want)
	}
}
