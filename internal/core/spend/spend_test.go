package spend

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/units"
)

const start = units.Instant(time.Hour)

func newBudget(limit, committed units.Money) *Budget {
	var b Budget
	b.SetLimit(limit)
	b.Add(committed)
	return &b
}

// destroy does what a pass does when it marks an attempt as destroyed.
func destroy(b *Budget, price units.Money) {
	b.Add(-price)
	b.Withhold(price)
}

// requireRoom checks that s can afford a machine at price, and no dearer one.
func requireRoom(t *testing.T, b *Budget, s Spender, price units.Money) {
	t.Helper()
	require.True(t, b.CanAfford(s, price), "no room for %d", price)
	require.False(t, b.CanAfford(s, price+1), "room for more than %d", price)
}

func TestTheZeroBudgetAffordsAnything(t *testing.T) {
	var b Budget
	b.Add(1000)
	require.False(t, b.IsCapped())
	require.True(t, b.CanAfford(Spender{}, 1000))
	require.EqualValues(t, 1000, b.Committed(), "the spend is counted without a cap too")
}

func TestAnAttemptMayFillTheCapButNotExceedIt(t *testing.T) {
	requireRoom(t, newBudget(12, 9), Spender{}, 3)
}

func TestALoweredCapRefusesEvenAFreeMachine(t *testing.T) {
	b := newBudget(12, 9)
	b.SetLimit(8)
	require.False(t, b.CanAfford(Spender{}, 0))
}

func TestFreedMoneyCanBeSpentOnlyInTheNextPass(t *testing.T) {
	b := newBudget(12, 11)
	destroy(b, 3)
	require.EqualValues(t, 8, b.Committed())
	require.EqualValues(t, 3, b.Withheld())
	requireRoom(t, b, Spender{}, 1)

	b.EndPass(start)
	require.Zero(t, b.Withheld())
	requireRoom(t, b, Spender{}, 4)
}

func TestAReservationBindsOnlyOtherSizedGroups(t *testing.T) {
	b := newBudget(10, 0)
	b.Reserve(b.NewReservation("gpu", 8, start))
	requireRoom(t, b, Spender{Group: "cpu", Sized: true}, 2)
	requireRoom(t, b, Spender{Group: "gpu", Sized: true}, 10)
	requireRoom(t, b, Spender{Group: "db"}, 10)
}

func TestOnlyItsHolderUsesAReservationUp(t *testing.T) {
	b := newBudget(10, 0)
	reservation := b.NewReservation("gpu", 8, start)
	b.Reserve(reservation)

	b.UseReservation("cpu")
	require.Equal(t, reservation, b.Reservation())
	b.UseReservation("gpu")
	require.Zero(t, b.Reservation())
	requireRoom(t, b, Spender{Group: "cpu", Sized: true}, 10)
}

func TestAReservationAccumulatesOnlyWhileMachinesAreGivenBack(t *testing.T) {
	cpu := Spender{Group: "cpu", Sized: true, Committed: 3}
	b := newBudget(10, 4)
	destroy(b, 1)
	b.EndPass(start)
	end := start.Plus(15 * time.Minute)

	b.EndPass(end - 1) // A pass that frees nothing does not extend the time.
	b.Reserve(b.NewReservation("gpu", 8, end-1))
	require.False(t, b.CanAfford(cpu, 1), "one more machine that cpu gives back would be enough")
	require.Equal(t, end, b.NextChange())

	b.Reserve(b.NewReservation("gpu", 8, end))
	requireRoom(t, b, cpu, 7)
	require.Zero(t, b.NextChange())
}

func TestAGroupThatCannotFreeEnoughNeedNotWait(t *testing.T) {
	b := newBudget(10, 6)
	destroy(b, 1)
	b.EndPass(start)
	b.Reserve(b.NewReservation("gpu", 8, start))

	requireRoom(t, b, Spender{Group: "cpu", Sized: true, Committed: 2}, 5)
	require.False(t, b.CanAfford(Spender{Group: "cpu", Sized: true, Committed: 3}, 1))
}
