// This file shows that a shared backend writes to the logger of each cluster.

package fleet

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// failingNotifier fails once it is asked about more than two machines.
type failingNotifier struct{ phonehome.Provider }

func (failingNotifier) LeaseEnds(_ context.Context, all []phonehome.Attempt) (map[provisioning.ProviderLeaseID]time.Time, error) {
	if len(all) > 2 {
		return nil, errors.New("too many")
	}
	return nil, nil
}

func TestPhonehomeWritesToTheLoggerOfEachCluster(t *testing.T) {
	play(t, func(t *testing.T, w world) {
		logs := map[string]*messages{"a": {}, "b": {}, "empty": {}}
		w.Config.Configure = func(name string, c *provisioning.ControllerConfig) { c.Logger = slog.New(logs[name]) }
		w.Provider = failingNotifier{w.Provider}
		w.Start()
		w.reach(web(0), "empty")
		w.reach(web(2), "a", "b")
		time.Sleep(time.Minute)
		for name, want := range map[string]int{"a": 1, "b": 1, "empty": 0} {
			require.Equal(t, want, logs[name].count("when leases end"), name)
		}
	})
}
