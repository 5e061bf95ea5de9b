// This file opens the backend of package phonehome, and serves its machines.

package kube

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// An account is a provider that has been opened for an identity. It outlasts a term, because a provider may hold connections.
type account struct {
	identity []byte
	config   phonehome.Config
	secure   *tls.Config
	provider phonehome.Provider
}

// A home is what the machines of a term report to.
type home struct {
	backend *phonehome.Backend
	limited provisioning.EffectBackend // the backend behind Phonehome.Limiter
	logs    *phonehome.Logs
	secure  *tls.Config // nil for plain HTTP

	listener net.Listener // nil without Phonehome.Listen
	server   *http.Server
	serving  sync.WaitGroup
}

// checkURL finds a wrong URL at the start, and not only once the process leads.
func checkURL(url string) error {
	identity, err := phonehome.NewIdentity()
	if err != nil {
		return err
	}
	_, _, err = phonehome.ParseIdentity(identity, url)
	return err
}

// openHome takes the port before any cluster runs, so that a leader which cannot hear its machines does not judge them.
func (f *Fleets) openHome(ctx context.Context, store provisioning.Store) (*home, error) {
	settings := f.config.Phonehome
	identity, err := f.loadIdentity(ctx, store)
	if err != nil {
		return nil, err
	}
	if f.account == nil || !bytes.Equal(f.account.identity, identity) {
		f.account, err = f.openAccount(identity)
		if err != nil {
			return nil, err
		}
	}

	h := &home{logs: f.account.config.Logs, secure: f.account.secure}
	h.backend, err = phonehome.New(f.account.provider, f.account.config)
	if err == nil && settings.Listen != "" {
		h.listener, err = net.Listen("tcp", settings.Listen)
	}
	if err != nil {
		return nil, err
	}
	h.limited = provisioning.RateLimited(h.backend, settings.Limiter)
	return h, nil
}

func (f *Fleets) openAccount(identity []byte) (*account, error) {
	config, secure, err := phonehome.ParseIdentity(identity, f.config.Phonehome.URL)
	if err != nil {
		return nil, fmt.Errorf("the secret %s: %w", f.config.identityKey(), err)
	}
	config.Logs = cmp.Or(f.config.Clusters.Logs, new(phonehome.Logs))
	provider, err := f.config.Phonehome.Provider(&config)
	if err != nil {
		return nil, fmt.Errorf("opening the provider: %w", err)
	}
	return &account{identity: identity, config: config, secure: secure, provider: provider}, nil
}

// serve calls end once the server has failed or is closed.
func (h *home) serve(handler http.Handler, end context.CancelCauseFunc) {
	if h.listener == nil {
		return
	}
	h.server, h.listener = service.Limit(h.listener, handler)
	if h.secure != nil {
		h.listener = tls.NewListener(h.listener, h.secure)
	}
	h.serving.Go(func() { end(h.server.Serve(h.listener)) })
}

// close ignores errors, which could only say that the port is closed already.
func (h *home) close() {
	switch {
	case h.server != nil:
		_ = h.server.Close()
		h.serving.Wait()
	case h.listener != nil:
		_ = h.listener.Close()
	}
}
