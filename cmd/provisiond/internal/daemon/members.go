// This file lists the machines that serve, for Prometheus and for the command hosts.

package daemon

import (
	"net"
	"net/http"
	"slices"
	"strconv"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/members"
)

// serveMembers lists the machines that are up. Without a leader it fails, because Prometheus keeps its last list after
// an error, and would drop every target after an empty one.
func serveMembers(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	port := r.FormValue("port")
	if number, err := strconv.ParseUint(port, 10, 16); port != "" && (err != nil || number == 0) {
		http.Error(w, "port must be a number from 1 to 65535", http.StatusBadRequest)
		return
	}
	groups := t.Fleet.Groups() // the clients of a quorum that the file lacks still have to find it
	id := provisioning.NodeGroupID(r.FormValue("group"))
	isListed := slices.ContainsFunc(groups, func(g *config.Group) bool { return g.Spec.GroupID == id })
	if _, err := t.Fleet.File.FindGroup(id); id != "" && !isListed {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	targets := []control.Target{}
	for _, g := range groups {
		if id != "" && g.Spec.GroupID != id {
			continue
		}
		for _, m := range members.List(t.Controller, g.Spec.GroupID) {
			if m.State != members.Up {
				continue
			}
			entry := control.Target{Targets: [1]string{m.Host}}
			if port != "" {
				entry.Targets[0] = net.JoinHostPort(m.Host, port)
			}
			entry.Labels.Group, entry.Labels.Slot = g.Spec.GroupID, m.Key.Node
			targets = append(targets, entry)
		}
	}
	control.SendJSON(w, targets)
}
