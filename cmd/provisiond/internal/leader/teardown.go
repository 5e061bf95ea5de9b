// This file gives all machines back, and says what that waits for.

package leader

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/remedies"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/members"
)

// TearsDown reports whether this process gives all machines back whenever it leads.
func (l *Leader) TearsDown() bool { return l.tearsDown.Load() }

// TearDown begins to give all machines back, unless that has begun already. The term ends when they are gone.
func (l *Leader) TearDown(ctx context.Context, t *Term) error {
	if l.TearsDown() {
		return nil
	}
	if err := core.Root.AwaitListening(ctx, t.Controller); err != nil {
		return fmt.Errorf("the store has moved, and no machine has reported yet; give the command again: %w", err)
	}
	// It is stored first. Otherwise only this process would know of it, and carry it out whenever it leads again.
	if err := storeTeardown(ctx, t.Controller); err != nil {
		return err
	}
	l.tearDown(t)
	return nil
}

// tearDown carries out a teardown that the store has.
func (l *Leader) tearDown(t *Term) {
	l.tearsDown.Store(true)
	for _, slot := range t.Billed() {
		if n, _ := t.Driver().Node(slot.Key.Node); l.SkipsDrain != nil && l.SkipsDrain(n) {
			t.Lost(slot.Key.Token(), "it is given back without a drain")
		}
	}
	go func() {
		err := l.awaitTeardown(t)
		if err == nil {
			err = ErrTornDown
		}
		t.Ended <- err
	}()
}

// RunTeardown makes each term a teardown, and shows the progress of serve, which calls Run or Hold.
func (l *Leader) RunTeardown(out io.Writer, serve func() error) error {
	l.tearsDown.Store(true)
	l.isCommand.Store(true)
	l.Narrate = func(e provisioning.Event) {
		if e.Kind == provisioning.EventTenantFailed || e.Kind == provisioning.EventStoreFailed {
			fmt.Fprintln(out, display.Printable(e.String()))
		}
	}
	ended := make(chan struct{})
	var err error
	go func() {
		defer close(ended)
		err = serve()
	}()
	l.ShowProgress(out, ended)
	return TeardownOutcome(err)
}

// TeardownOutcome returns the error of a command for the result of [Leader.Run].
func TeardownOutcome(err error) error {
	switch {
	case errors.Is(err, ErrTornDown):
		return nil
	case err == nil:
		return errors.New("the teardown was interrupted, so machines may still be billed; give the command again to finish it")
	}
	return err
}

// ShowProgress prints a line whenever the teardown waits for something else.
func (l *Leader) ShowProgress(out io.Writer, done <-chan struct{}) {
	for last, tick := "", time.Tick(time.Second); ; {
		if t := l.Term(); t != nil {
			if line := t.progress(); line != last && line != "" {
				last = line
				fmt.Fprintln(out, line)
			}
		}
		select {
		case <-done:
			return
		case <-tick:
		}
	}
}

func (t *Term) progress() string {
	status, busy, trouble := t.Status(), 0, ""
	var blind error // the number of busy machines is old while a job system fails
	for _, scaler := range t.Fleet.Scalers() {
		stats := scaler.Stats()
		if busy += stats.Busy; !errors.Is(stats.Err, provisioning.ErrTeardown) {
			blind = cmp.Or(blind, stats.Err)
		}
	}
	for _, slot := range t.Slots() {
		if slot.Failures > 0 && slot.LastError != "" {
			trouble = fmt.Sprintf(" %s: %s; \"provisiond status\" says what happens next.", slot.Node, display.Printable(slot.LastError))
		}
	}
	listError := display.OneLine(t.ExplainCluster().ListError())
	switch {
	case listError != "":
		return fmt.Sprintf("%s left in the store, and the teardown waits for the list of a provider: %s. %s.",
			display.MachinesAre(status.Billed), listError, remedies.NewCredentials)
	case status.Billed == 0:
		return ""
	case status.Hold == provisioning.HeldListening:
		return display.MachinesAre(status.Billed) + " left. The store has moved or was restored, so the teardown first waits for their reports."
	case status.Hold != "":
		return fmt.Sprintf("%s left, and may be those of another service, because none has reported here; %s.", display.MachinesAre(status.Billed), remedies.Claim)
	case blind != nil:
		return fmt.Sprintf("%s left, and may have jobs: %s", display.MachinesAre(status.Billed), display.Printable(blind.Error())) + strings.Replace(t.holdUps(), " ", "\n", 1)
	case status.PausedAll:
		return display.MachinesAre(status.Billed) + " left. The pause keeps them until \"provisiond resume\"."
	case busy == 0: // that proves nothing: with only the length of a queue, no job is ever seen
		return fmt.Sprintf("%s left.%s%s", display.MachinesAre(status.Billed), trouble, t.holdUps())
	}
	return fmt.Sprintf("%s left, %d with a job.%s%s", display.MachinesAre(status.Billed), busy, trouble, t.holdUps())
}

// holdUps returns the sentences that say which drains a teardown waits for, each after a blank. It is empty unless
// a group waits for another one, or a job system holds a drain up.
func (t *Term) holdUps() string {
	var text strings.Builder
	for _, g := range t.Status().Groups {
		for _, c := range members.Concerns(t.Controller, g.Group) {
			fmt.Fprintf(&text, " %s.", display.OneLine(c.Text))
		}
		if scaler, is := core.As[core.Delayer](t.Tenant(g.Group)); is {
			if why := scaler.HeldUp(); why != "" {
				fmt.Fprintf(&text, " %s.", display.OneLine(why))
			}
		}
	}
	if text.Len() == 0 {
		return ""
	}
	return text.String() + " " + remedies.EndDrain + "."
}
