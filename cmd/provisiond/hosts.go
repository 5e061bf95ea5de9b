// This file lists the machines that serve, for Prometheus and for the command hosts.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/members"
)

// target is an entry of members.json, in the format of Prometheus' HTTP service discovery.
type target struct {
	Targets [1]string `json:"targets"`
	Labels  struct {
		Group provisioning.NodeGroupID   `json:"group"`
		Slot  provisioning.LogicalNodeID `json:"slot"`
	} `json:"labels"`
}

// serveMembers lists the machines that are up. Without a leader it fails, because Prometheus keeps its last list after
// an error, and would drop every target after an empty one.
func (s *daemon) serveMembers(w http.ResponseWriter, r *http.Request) {
	t := s.term.Load()
	if t == nil {
		http.Error(w, errNoLeader.Error(), http.StatusServiceUnavailable)
		return
	}
	port := r.FormValue("port")
	if number, err := strconv.ParseUint(port, 10, 16); port != "" && (err != nil || number == 0) {
		http.Error(w, "port must be a number from 1 to 65535", http.StatusBadRequest)
		return
	}
	groups := slices.Concat(t.file.Groups, t.carried.retained(t.file)) // the clients of those still have to find them
	id := provisioning.NodeGroupID(r.FormValue("group"))
	if _, err := findGroup(t.file, id); err != nil && id != "" && !hasGroup(groups, id) {
		http.Error(w, err.Error(), http.StatusNotFound)
		return
	}
	targets := []target{}
	for _, g := range groups {
		if id != "" && g.Spec.GroupID != id {
			continue
		}
		for _, m := range members.List(t.Controller, g.Spec.GroupID) {
			if m.State != members.Up {
				continue
			}
			entry := target{Targets: [1]string{m.Host}}
			if port != "" {
				entry.Targets[0] = net.JoinHostPort(m.Host, port)
			}
			entry.Labels.Group, entry.Labels.Slot = g.Spec.GroupID, m.Key.Node
			targets = append(targets, entry)
		}
	}
	sendJSON(w, targets)
}

func sendJSON(w http.ResponseWriter, value any) {
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(value); err != nil {
		slog.Debug("the client has gone", "error", err)
	}
}

// findGroup returns a group that the user has named.
func findGroup(file *config.File, id provisioning.NodeGroupID) (*config.Group, error) {
	if g := file.Group(id); g != nil {
		return g, nil
	}
	var ids []string
	for _, g := range file.Groups {
		ids = append(ids, string(g.Spec.GroupID))
	}
	return nil, fmt.Errorf("the file has no group %q; its groups are: %s", id, strings.Join(ids, ", "))
}

// showHosts prints lines like those of /etc/hosts.
func showHosts(ctx context.Context, in *invocation) error {
	var targets []target
	if err := in.decode(ctx, "/members.json?"+url.Values{"group": {in.argument}}.Encode(), &targets); err != nil {
		return err
	}
	for _, t := range targets {
		if _, err := fmt.Fprintln(in.out, printable(t.Targets[0]), t.Labels.Slot); err != nil {
			return err
		}
	}
	return nil
}
