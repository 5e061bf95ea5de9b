package phonehome

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

func TestF2_AFailedSetupBringsNoFreeText(t *testing.T) {
	f := follow(t, config)
	for field, want := range map[string]string{
		"":                 "",
		"exit:3":           "the user data has exited with status 3",
		"exit:<b>":         "the machine gives a reason that this release does not know",
		"cloud-init:a%0Ab": "cloud-init reports an error",
	} {
		require.Equal(t, "run", f.report("ready&setup="+field))
		require.Equal(t, want, f.SetupFailures()[key])
	}
}

func TestAFailedSetupOutlastsItsMachineForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := follow(t, config)
		f.report("ready&setup=exit:3")
		require.NoError(t, f.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: key}))
		require.Contains(t, f.SetupFailures(), key)
		time.Sleep(setupMemory)
		require.Empty(t, f.SetupFailures())
	})
}
