//go:build chromium

package page

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/conditions/reasons"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
	"github.com/swactor/provisioning/status"
)

// customers is a service's own view of its clusters, which may have names that a manager would refuse.
type customers struct {
	byName     map[string]condition.Condition
	controller *provisioning.Controller
}

func (c customers) Conditions() map[string]condition.Condition { return c.byName }

func (c customers) Inspect(name string) (*provisioning.Controller, map[provisioning.NodeGroupID]condition.Condition, error) {
	return c.controller, map[provisioning.NodeGroupID]condition.Condition{"w": c.byName[name]}, nil
}

func TestTheListOf500ClustersHasTheWorstFirst(t *testing.T) {
	const markup = `z"><img src=x>&amp;</table>/../?#%<!-- rows -->`
	all := make(map[string]condition.Condition)
	add := func(name string, state condition.State, reason condition.Reason, message string) {
		all[name] = condition.Condition{State: state, Reason: reason, Message: message, Since: time.Now().Add(-time.Hour), Remedies: reasons.Remedies(reason)}
	}
	for i := range 497 {
		add(fmt.Sprintf("customer-%03d", i), condition.Ready, condition.Available, "the cluster is as desired")
	}
	add("new", condition.Progressing, condition.Starting, "w has 1 of 3 machines up")
	add(markup, condition.Stalled, condition.ProviderRefuses, "w is stalled: it has 0 of 1 machines up; the last trouble: 401 "+markup)
	add("zzz", condition.Blocked, condition.MembersOff, "w needs a person: The quorum w has no majority: 1 of 3 members are up. Their disks stay")
	_, server := start(t, fakebackend.New(fakebackend.Config{}), func(c *provisioning.Controller) http.Handler {
		return status.ClustersHandler(customers{all, c}, 0)
	}, group("w", 1))

	b := browser.Open(t, server.URL+"/fleet/")
	b.Sees(`document.querySelectorAll("tbody tr").length === 500 && !document.images.length`)
	require.Equal(t, "zzz "+markup+" new customer-000", b.Text(`[...document.links].slice(0, 4).map(a => a.textContent).join(" ")`))
	require.Equal(t, "collapse", b.Text(`getComputedStyle(document.querySelector("table")).borderCollapse`), "the content policy allows the style")
	b.Picture("clusters")

	b.Go(b.Text(`document.links[1].href`))
	b.Sees(stateIs + `"needs attention"`)
	require.Contains(t, b.Text(`document.querySelector("h1").textContent`), markup)
	require.Contains(t, b.Text(`document.querySelector(".verdict").textContent`), "401 "+markup)
	b.Picture("stalled")
}
