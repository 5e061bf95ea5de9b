package ledger_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/ledger"
)

func TestABillCountsEachMachineOnceFromTheBeginningOfTheRun(t *testing.T) {
	var bill ledger.Bill
	began := time.Unix(1e9, 0)
	record := func(kind provisioning.EventKind, lease provisioning.ProviderLeaseID, at, billed time.Duration, price float64) string {
		bill.Record(provisioning.Event{Kind: kind, At: began.Add(at), Rental: &provisioning.Rental{Lease: lease, Billed: billed, PricePerHour: price}})
		return bill.Describe(began, began.Add(3*time.Hour))
	}
	assert.Equal(t, "no machine was billed", bill.Describe(began, began))
	assert.Equal(t, "1 machine was billed for 2h0m0s (about 4.00 by pricePerHour)", record(provisioning.EventMachineRented, "new", time.Hour, 0, 2))
	assert.Equal(t, "1 machine was billed for 1h0m0s (about 2.00 by pricePerHour)", record(provisioning.EventMachineGone, "new", 2*time.Hour, time.Hour, 2))
	assert.Equal(t, "2 machines were billed for 1h30m0s in all", record(provisioning.EventMachineGone, "kept", time.Hour/2, 5*time.Hour, 0))
}
