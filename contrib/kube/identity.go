// This file keeps the identity of package phonehome in its Secret. The machines cannot report without it.

package kube

import (
	"context"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

const (
	// identityFile is the key of the identity in its Secret.
	identityFile = "identity.pem"

	// identityTimeout limits one look at that Secret, together with its repair.
	identityTimeout = 5 * time.Second
)

// loadIdentity creates the identity at the first start. Machines cannot report to another one, so it refuses to replace that
// of a store with machines. If this process has led before, it puts a deleted identity back.
func (f *Fleets) loadIdentity(ctx context.Context, store provisioning.Store) ([]byte, error) {
	key := f.config.identityKey()
	secret := new(corev1.Secret)
	err := f.mgr.GetAPIReader().Get(ctx, key, secret)
	if !apierrors.IsNotFound(err) {
		return secret.Data[identityFile], err
	}
	if f.account != nil {
		return f.account.identity, f.createIdentity(ctx, f.account.identity)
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
	return identity, f.createIdentity(ctx, identity)
}

func (f *Fleets) createIdentity(ctx context.Context, identity []byte) error {
	key := f.config.identityKey()
	secret := &corev1.Secret{Namespace: key.Namespace, Name: key.Name, Immutable: new(true), Data: map[string][]byte{identityFile: identity}}
	return f.mgr.GetClient().Create(ctx, secret)
}

// keepIdentity puts a deleted identity back during a term, because the leader may have the only other copy. Call stop at the end
// of the term. If the process is ending, stop takes a last look.
func (f *Fleets) keepIdentity(process context.Context, t *term) (stop func()) {
	identity := f.account.identity
	ctx, cancel := context.WithCancel(t.life)
	var keeping sync.WaitGroup
	keeping.Go(func() {
		for sleep(ctx, missingInterval) {
			isMissing := f.lacksIdentity(ctx, t)
			if !isMissing {
				continue
			}
			// A restore first deletes the Secret, and would fail if another one took its place at once.
			hasWaited := sleep(ctx, f.config.Lease/2)
			if hasWaited {
				f.putIdentityBack(ctx, identity)
			}
		}
	})
	return func() {
		cancel()
		keeping.Wait()
		if process.Err() == nil {
			return
		}
		last := context.WithoutCancel(process)
		isMissing := f.lacksIdentity(last, t)
		if isMissing {
			f.putIdentityBack(last, identity)
		}
	}
}

// lacksIdentity reports whether the Secret is known to be missing, although a cluster needs it.
func (f *Fleets) lacksIdentity(ctx context.Context, t *term) bool {
	if len(t.Names()) == 0 {
		return false
	}
	limited, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	err := f.mgr.GetAPIReader().Get(limited, f.config.identityKey(), new(corev1.Secret))
	if client.IgnoreNotFound(err) != nil && ctx.Err() == nil {
		f.log().Warn("the secret of the identity cannot be checked", "secret", f.config.identityKey(), "error", err)
	}
	return apierrors.IsNotFound(err)
}

func (f *Fleets) putIdentityBack(ctx context.Context, identity []byte) {
	ctx, cancel := context.WithTimeout(ctx, identityTimeout)
	defer cancel()
	err := f.createIdentity(ctx, identity)
	switch {
	case err == nil:
		f.log().Warn("the secret of the identity was deleted, and has been put back", "secret", f.config.identityKey())
	case !apierrors.IsAlreadyExists(err):
		f.log().Error("the secret of the identity was deleted, and cannot be put back", "secret", f.config.identityKey(), "error", err)
	}
}
