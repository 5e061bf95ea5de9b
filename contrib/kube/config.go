// This file has the settings of an operator.

package kube

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/phonehome"
)

const defaultLease = 30 * time.Second

// Config configures [Fleets]. Namespace and Name are required, and so is either Phonehome or Clusters.Backend.
type Config struct {
	// Namespace is the operator's own. It gets the Secrets NAME-store, NAME-store-* and NAME-identity.
	Namespace string

	// Name begins the names of those Secrets, and is the source of the events. Each kind of object needs its own.
	Name string

	// Phonehome, if not nil, makes a backend of package phonehome. Groups with a Program need one.
	Phonehome *Phonehome

	// Clusters configures the manager. Leave its Store nil. The name of a cluster, as its hooks get it, is NAMESPACE_NAME of
	// the object. If that has more than 128 characters, a digest takes the place of its end.
	Clusters clusters.Config

	// Lease is how long a standby waits after a crash of the leader. An idle leader writes three times in that time. It is at
	// least a second, and 0 means 30 seconds.
	Lease time.Duration
}

// Phonehome configures a backend of package phonehome, whose identity is in the Secret NAME-identity. URL and Provider are required.
type Phonehome struct {
	// URL is where the machines reach the leader; see [phonehome.Config.URL].
	URL string

	// Listen is the address at which the leader serves the machines, with TLS if the URL asks for that. A standby does not
	// listen, so the port can serve as a readiness probe. If Listen is empty, serve [Fleets] yourself.
	Listen string

	// Provider opens the provider, whose machines have to run home.Script. It is called when this process first leads, and
	// again after an error or with another identity. It may first change other fields of home, such as the Interval.
	Provider func(home *phonehome.Config) (phonehome.Provider, error)

	// Limiter, if not nil, keeps the calls of all clusters within a rate limit; see [provisioning.RateLimited].
	Limiter interface{ Wait(context.Context) error }
}

func (c Config) validate() error {
	hasBackend := c.Clusters.Backend != nil
	switch home := c.Phonehome; {
	case len(validation.IsDNS1123Label(c.Namespace)) > 0:
		return configError("the Namespace %q is not a DNS label", c.Namespace)
	case len(validation.IsDNS1123Label(c.Name)) > 0:
		return configError("the Name %q is not a DNS label", c.Name)
	case hasBackend == (home != nil):
		return configError("set either Phonehome or Clusters.Backend")
	case home != nil && home.Provider == nil:
		return configError("Phonehome lacks a Provider")
	case c.Clusters.Store != nil:
		return configError("Clusters.Store must be nil, because the records are kept in Secrets")
	case c.Lease != 0 && c.Lease < time.Second:
		return configError("the Lease of %v is shorter than a second", c.Lease)
	case home != nil:
		return checkURL(home.URL)
	}
	return nil
}

func (c Config) withDefaults() Config {
	c.Lease = cmp.Or(c.Lease, defaultLease)
	c.Clusters.Logger = cmp.Or(c.Clusters.Logger, slog.Default())
	if c.Phonehome != nil {
		c.Phonehome = new(*c.Phonehome)
	}
	return c
}

func (c Config) storeKey() client.ObjectKey {
	return client.ObjectKey{Namespace: c.Namespace, Name: c.Name + "-store"}
}

func (c Config) identityKey() client.ObjectKey {
	return client.ObjectKey{Namespace: c.Namespace, Name: c.Name + "-identity"}
}

// configError is for a mistake in the program.
func configError(format string, args ...any) error {
	return fmt.Errorf("%w: kube: %s", provisioning.ErrInvalidConfig, fmt.Sprintf(format, args...))
}
