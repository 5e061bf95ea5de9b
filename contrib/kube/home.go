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

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// identityFile is the key of the identity in its Secret.
const identityFile = "identity.pem"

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

// loadIdentity creates the identity at the first start. Machines cannot report to another one, so it refuses to replace that
// of a store with machines.
func (f *Fleets) loadIdentity(ctx context.Context, store provisioning.Store) ([]byte, error) {
	key := f.config.identityKey()
	secret := new(corev1.Secret)
	err := f.mgr.GetAPIReader().Get(ctx, key, secret)
	if !apierrors.IsNotFound(err) {
		return secret.Data[identityFile], err
	}

	billed, err := provisioning.BilledInStore(ctx, store)
	if len(billed) > 0 {
		return nil, fmt.Errorf("%w: there is no secret %s", phonehome.ErrIdentityLost, key)
	}
	if err != nil {
		return nil, err
	}
	identity, err := phonehome.NewIdentity()
	if err != nil {
		return nil, err
	}
	secret = &corev1.Secret{Namespace: key.Namespace, Name: key.Name, Immutable: new(true), Data: map[string][]byte{identityFile: identity}}
	return identity, f.mgr.GetClient().Create(ctx, secret)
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
