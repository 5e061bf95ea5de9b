package fleet

import (
	"context"
	"errors"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestAReloadRefusesOnlyAMissingAMIThatIsNew(t *testing.T) {
	fleettest.UseEC2(t)
	open := func(image string) *Fleet {
		file, err := config.Parse([]byte("run: lab\nhome: {url: \"https://fleet.invalid\"}\n"+fleettest.WithSecondImage(image)), filepath.Join(t.TempDir(), fleettest.File))
		require.NoError(t, err)
		return openFleet(t, file, carried{})
	}
	next := open("ami-0f0f0f0f")
	found := askAll(t.Context(), next.questions(nil), 2*time.Minute)
	assert.ErrorContains(t, refusals(t.Context(), found, next, open("ami-0a1b2c3d")), "InvalidAMIID.NotFound")
	assert.NoError(t, refusals(t.Context(), found, next, open("ami-0f0f0f0f")))
}

func TestAQuestionThatHangsIsNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)
		found := askAll(t.Context(), []question{
			{subject: "deaf", ask: func(context.Context) []findings.Finding { <-release; return nil }},
			{subject: "slow", ask: func(ctx context.Context) []findings.Finding {
				<-ctx.Done()
				return []findings.Finding{findings.Failure("slow", errors.New("killed"))}
			}},
		}, time.Minute)
		assert.ErrorIs(t, findings.FailureOf(found, "deaf"), errNoAnswer)
		assert.ErrorIs(t, findings.FailureOf(found, "slow"), errNoAnswer)
	})
}
