// This file wires up "home.via: ssh", with which the service dials its machines.

package fleet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/contrib/sshboot/sshlink"
	"github.com/swactor/provisioning/phonehome"
)

// hasLinks is false for a fleet that only destroys machines, and so has no certificate.
func (f *Fleet) hasLinks() bool { return f.File.Home.ViaSSH && f.Access.TLS != nil }

// dials is false for local machines, which share the loopback and the accounts of this host.
func (f *Fleet) dials(p *config.Provider) bool { return f.hasLinks() && p.Kind != "local" }

// openProvider returns the provider for the backend. If that names private addresses, the links get a second one.
func (f *Fleet) openProvider(ctx context.Context, p *config.Provider, site config.Site) (_ phonehome.Provider, err error) {
	open := func() (phonehome.Provider, error) {
		provider, err := p.Open(ctx, site)
		if client, is := provider.(io.Closer); is {
			f.clients = append(f.clients, client)
		}
		return provider, err
	}
	if site.IsDialed = f.dials(p); !site.IsDialed {
		return open()
	}
	if site.Script, err = sshlink.Script(f.Access.Home, site.Script); err != nil {
		return nil, f.File.Errorf("home.via", "%w", err)
	}
	provider, err := open()
	if f.dialed[p.Name] = provider; err == nil && p.ListsPrivate(site) {
		site.FromOutside = true
		f.dialed[p.Name], err = open()
	}
	if err != nil { // a service that starts without this provider dials the addresses in the store
		f.dialed[p.Name] = downProvider{err}
	}
	return provider, err
}

// NewLinks returns the links for one controller, or nil if the machines dial the service.
func (f *Fleet) NewLinks() (*sshlink.Links, error) {
	if !f.hasLinks() {
		return nil, nil
	}
	return sshlink.New(sshlink.Config{Home: f.Access.Home, Addr: cmp.Or(f.HomeAddr, f.File.Home.Listen), Providers: f.dialed, Bounded: boundedGroups(f.File)})
}

// boundedGroups returns the tasks with a deadline, and the sidecars that only such groups need.
func boundedGroups(file *config.File) (bounded []provisioning.NodeGroupID) {
	var isEndless func(*config.Group) bool
	isEndless = func(g *config.Group) bool {
		if !g.IsSidecar() {
			return g.Task() == nil || g.Task().MaxDuration <= 0
		}
		return slices.ContainsFunc(file.NeededBy(g.Spec.GroupID), func(user *config.Group) bool { return user != g && isEndless(user) })
	}
	for _, g := range file.Groups {
		if !isEndless(g) {
			bounded = append(bounded, g.Spec.GroupID)
		}
	}
	return bounded
}

// firewallReader is a provider that can read from where its machines admit SSH.
type firewallReader interface {
	SSHSources(context.Context) ([]string, error)
}

func (f *Fleet) firewallQuestion(p *config.Provider, firewall firewallReader) question {
	title := "port 22 at " + string(p.Name)
	return question{subject: findings.Subject(title), place: p.Place, ask: func(ctx context.Context) []findings.Finding {
		found := findings.Finding{Subject: findings.Subject(title)}
		key, remedy := p.Key+".ec2.securityGroups", p.CommandToOpenSSH()
		switch sources, err := firewall.SSHSources(ctx); {
		case errors.Is(err, errors.ErrUnsupported):
			found.Note = fmt.Sprintf("%s names no securityGroups, and the default group of a new account keeps SSH out; name a group, and open it with: %s", p.Name, remedy)
		case err != nil:
			found.Note = fmt.Sprintf("the security groups of %s cannot be read: %v; if they keep SSH out, run: %s", p.Name, err, remedy)
		case len(sources) == 0:
			found.Err = f.File.Errorf(key, "admit SSH from no address, so this service cannot reach the machines; run: %s", remedy)
		case slices.Contains(sources, "0.0.0.0/0"):
			found.Title, found.Summary = title, "it is open"
		default:
			found.Note = fmt.Sprintf("%s is open only to %s; if this host has another address, or may move, run: %s", title, strings.Join(sources, ", "), remedy)
		}
		return []findings.Finding{found}
	}}
}
