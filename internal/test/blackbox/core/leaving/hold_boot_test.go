// This file tests the tenants that are asked before a boot is canceled.

package leaving_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
	"github.com/swactor/provisioning/internal/test/verify"
)

// withRetiredBoot runs a story a minute after w-0 was retired during its boot.
func withRetiredBoot(t *testing.T, asked []provisioning.NodeGroupID, answer error, story func(*testing.T, *database)) {
	synctest.Test(t, func(t *testing.T) {
		db := &database{World: jobworld.New(t, jobworld.Options{BootTime: 10 * time.Minute})}
		db.Group.Count, db.Config.Retry.DrainTimeout, db.Config.AskDuringBoot = 1, drainLimit, asked
		db.Config.Tenants = map[provisioning.NodeGroupID]provisioning.Tenant{"w": db}
		db.answer(answer)
		db.Start()
		db.Run(2 * time.Minute)
		n, _ := db.Controller().Driver().Node("w-0")
		require.Equal(t, provisioning.StageBootstrapRunning, n.Record.Stage)
		db.only = db.Host(db.Cloud.Machines()[0].Key)
		db.retire()
		db.Run(time.Minute)
		story(t, db)
	})
}

func TestATenantCanHoldAMachineThatBoots(t *testing.T) {
	verify.Slow(t)
	for name, first := range map[string]error{"at once": errHeld, "after errors": errors.New("no answer")} {
		t.Run(name, func(t *testing.T) {
			withRetiredBoot(t, []provisioning.NodeGroupID{"w"}, first, func(t *testing.T, db *database) {
				db.answer(errHeld)
				db.Run(time.Hour)
				db.expectHeld(holdReason)
				db.Start()
				db.Run(time.Hour)
				db.expectHeld(holdReason)
				assert.Zero(t, db.Cloud.Calls("w-0", provisioning.CancelBootstrap))
				db.expectRelease()
			})
		})
	}
}

func TestABootThatNoTenantHoldsIsCanceledWithoutADrain(t *testing.T) {
	withRetiredBoot(t, []provisioning.NodeGroupID{"w"}, nil, func(t *testing.T, db *database) {
		assert.False(t, db.Exists(db.only))
		assert.EqualValues(t, 1, db.asked.Load())
		assert.Zero(t, db.backendDrains())
	})
	withRetiredBoot(t, nil, errHeld, func(t *testing.T, db *database) {
		assert.False(t, db.Exists(db.only))
		assert.Zero(t, db.asked.Load())
	})
}

func TestAskDuringBootNeedsATenant(t *testing.T) {
	_, err := provisioning.NewController(provisioning.ControllerConfig{AskDuringBoot: []provisioning.NodeGroupID{"w"}})
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	assert.ErrorContains(t, err, `the group "w", which has no tenant`)
}
