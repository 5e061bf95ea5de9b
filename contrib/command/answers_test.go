//go:build unix

package commandprovisioning_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

func TestAnswers(t *testing.T) {
	for means, create := range map[providertest.Meaning]string{
		providertest.Refused: "exit 110", providertest.SoldOut: "exit 111", providertest.OverQuota: "exit 112",
		providertest.InvalidSpec: "exit 113", providertest.Throttled: "exit 114", providertest.Unknown: "exit 1",
	} {
		t.Run(string(means), func(t *testing.T) {
			c := newCloud(t)
			providertest.CheckAnswer(t, means, c.open(t, on("create", create)), group)
			require.Empty(t, c.files())
		})
	}
}
