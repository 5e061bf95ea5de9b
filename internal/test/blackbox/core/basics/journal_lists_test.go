package basics_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestIdleJournalDoesNotGrowWithTheCluster(t *testing.T) {
	verify.Slow(t)
	var journal bytes.Buffer
	fake := fakebackend.New(fakebackend.Config{})
	c := startStepped(t, fake, provisioning.ControllerConfig{Backend: fakebackend.Lister{Backend: fake}, Store: new(fakebackend.Store),
		Shape: shapeOfCount(200), Journal: &journal}).run(time.Hour)
	before := journal.Len()
	c.run(24 * time.Hour)
	require.Less(t, journal.Len()-before, 200_000)

	require.Equal(t, 1, fake.Kill("w-1"))
	c.run(time.Hour).close()
	require.Equal(t, 2, fake.Created("w-1"))
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.NoError(t, report.Difference)
}

func TestJournalRepeatsAListAfterTheClockDrifted(t *testing.T) {
	var journal bytes.Buffer
	fake := fakebackend.New(fakebackend.Config{})
	c := startStepped(t, fake, provisioning.ControllerConfig{Shape: shapeOfCount(0), Journal: &journal}).run(time.Hour)
	created := fake.Now()
	for drift := range time.Duration(3) {
		c.Deliver(provisioning.Observation{Kind: provisioning.MachinesListed, Listing: &provisioning.Listing{BeganAt: fake.Now(),
			Machines: []provisioning.Machine{{Lease: "a"}, {Lease: "b", CreatedAt: created.Add(drift)}}}})
		c.run(time.Hour)
	}
	require.Equal(t, 2, strings.Count(journal.String(), `"sameList":{"shift"`))
	report, err := provisioning.Replay(&journal)
	require.NoError(t, err)
	require.Len(t, report.Driver.Strangers(), 2)
	require.Equal(t, c.Driver().Strangers(), report.Driver.Strangers())
}
