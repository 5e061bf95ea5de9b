package tryout

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

func TestATryoutKeepsNoReserve(t *testing.T) {
	file := fleettest.GiteaFiles(t)("max: 5", "max: 5, reserve: 3")
	f, err := fleet.Assemble(t.Context(), file, storage.Snapshot(nil), fleet.Options{IdentityDir: file.State, Adjust: OneWarmMachine})
	require.NoError(t, err)
	defer f.Close()
	assert.Zero(t, f.Scalers()[0].Stats().Reserve)
}

func TestATryoutSaysEachMinuteWhatItWaitsFor(t *testing.T) {
	file := fleettest.ParseGroups(t, "g: {count: 1, command: [a]}")
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		tryout := &tryout{host: newHost(file), group: file.Groups[0], out: &out, began: time.Now(), saidAt: time.Now()}
		wait := func(d time.Duration) string {
			out.Reset()
			for end := time.Now().Add(d); time.Now().Before(end); tryout.hint(&leader.Term{Fleet: &fleet.Fleet{File: file}}) {
				time.Sleep(time.Second)
			}
			return out.String()
		}
		assert.Empty(t, wait(59*time.Second))
		assert.Contains(t, wait(time.Second), "has not made the machine yet")
		tryout.rentedAt, tryout.address = time.Now(), "10.0.1.4"
		tryout.ports.Arrivals.Store(3)
		assert.Equal(t, 2, strings.Count(wait(2*time.Minute), "The machine is at 10.0.1.4. Connections that have arrived at 127.0.0.1:8443: 3."))
		tryout.booted = true
		assert.Contains(t, wait(time.Minute), "its agent is not online yet")
	})
}
