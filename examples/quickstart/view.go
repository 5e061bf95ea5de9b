package main

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// view shows a run while it happens.
type view interface {
	begin(s *story, c *chapter)
	event(s *story, e provisioning.Event)
	// pass is called before the time advances.
	pass(ctx context.Context, s *story, from, to time.Time)
	end(ctx context.Context, s *story, c *chapter)
}

// lines is the view for -plain. It prints a line per event.
type lines struct{ out io.Writer }

func (l *lines) begin(s *story, c *chapter) {
	fmt.Fprintf(l.out, "%s  == %s: %s\n", clock(s.age()), c.title, c.text)
}

func (l *lines) end(_ context.Context, s *story, c *chapter) {
	fmt.Fprintf(l.out, "%s  == %s took %s, %d machines\n", clock(s.age()), c.title, clock(c.took), c.machines)
}

func (l *lines) pass(context.Context, *story, time.Time, time.Time) {}

func (l *lines) event(s *story, e provisioning.Event) {
	isRoutine := e.Kind == provisioning.EventPass || e.Kind == provisioning.EventObserved && e.Class == provisioning.ClassNone
	if isRoutine {
		return
	}
	fmt.Fprintf(l.out, "%s  %s\n", clock(s.age()), plainly(e.String()))
}

// plainly removes the prefix of the fake provider from an error text.
func plainly(text string) string { return strings.ReplaceAll(text, "fakebackend: ", "") }

func clock(d time.Duration) string {
	return fmt.Sprintf("%02d:%02d:%02d", int(d.Hours()), int(d.Minutes())%60, int(d.Seconds())%60)
}

func (s *story) age() time.Duration { return s.provider.Now().Sub(s.begunAt) }

// table is the view for a terminal. It draws a line for each slot and redraws them in
// place.
type table struct {
	out   io.Writer
	speed float64 // virtual seconds per second
}

const (
	frameTime = 50 * time.Millisecond // between two frames
	pause     = time.Second           // after each chapter
	maxRows   = 10                    // of slots, so that a frame fits a small terminal
)

func (t *table) begin(*story, *chapter) {}

func (t *table) event(*story, provisioning.Event) {}

func (t *table) pass(ctx context.Context, s *story, from, to time.Time) {
	step := time.Duration(float64(frameTime) * t.speed)
	for now := from; now.Before(to) && ctx.Err() == nil; now = now.Add(step) {
		t.draw(ctx, frame(s, now), frameTime)
	}
}

func (t *table) end(ctx context.Context, s *story, _ *chapter) {
	t.draw(ctx, frame(s, s.provider.Now()), pause)
}

// draw replaces the previous frame and then waits.
func (t *table) draw(ctx context.Context, frame []string, wait time.Duration) {
	const (
		home, eraseLine, eraseBelow = "\x1b[H", "\x1b[K", "\x1b[J"
		cutLines, wrapLines         = "\x1b[?7l", "\x1b[?7h"
	)
	fmt.Fprint(t.out, home, cutLines, strings.Join(frame, eraseLine+"\n"), eraseLine, "\n", eraseBelow, wrapLines)
	select {
	case <-time.After(wait):
	case <-ctx.Done():
	}
}

const (
	red, green, yellow = "31", "32", "33"
	cyan, grey, bold   = "36", "90", "1"
)

func paint(color, text string) string {
	if text == "" {
		return text
	}
	return "\x1b[" + color + "m" + text + "\x1b[0m"
}

// frame returns the lines of the table at an instant.
func frame(s *story, now time.Time) []string {
	now = now.Truncate(time.Second)
	driver, status := s.controller.Driver(), s.controller.Status()
	bought, _ := s.provider.count()
	ready, width := 0, len("SLOT")
	for node := range driver.Snapshot().All() {
		width = max(width, len(node.Record.Node))
		if node.Record.Ready {
			ready++
		}
	}
	picture := []string{
		paint(bold, fmt.Sprintf("provisioning quickstart   %s   run %s   generation %d   seed %d",
			clock(now.Sub(s.begunAt)), s.desired.RunID, status.Generation, s.seed)),
		fmt.Sprintf("%d nodes ready, %d of %d slots as desired   machines %d (%d bought)   attempts %d   calls %d (%d failed)",
			ready, status.Ready, status.Desired, s.provider.LiveTotal(), bought, status.Driver.Attempts, s.provider.calls, s.failures),
		"",
		paint(grey, fmt.Sprintf("%-*s  ATTEMPT  %-16s  %-*s  WHY", width, "SLOT", "STAGE", fullBar, "PROGRESS")),
	}
	rows := 0
	for node := range driver.Snapshot().All() {
		if rows++; rows <= maxRows {
			explanation, _ := driver.Explain(node.Record.Node, now)
			picture = append(picture, row(node, explanation, width))
		}
	}
	if rows > maxRows {
		picture = append(picture, paint(grey, fmt.Sprintf("and %d more", rows-maxRows)))
	}
	picture = append(picture, "")
	for _, c := range s.chapters {
		color, mark, took := green, "✓", c.took
		switch {
		case c.err != nil:
			color, mark = red, "✗"
		case c.ended:
		case c.begun:
			color, mark, took = bold, "▸", now.Sub(s.chapterAt)
		default:
			picture = append(picture, paint(grey, "  "+c.title))
			continue
		}
		picture = append(picture, paint(color, fmt.Sprintf("%s %-11s %s  %s", mark, c.title, clock(took), c.text)))
	}
	return picture
}

// fullBar is the progress of a ready node. Each stage of the node and each
// stage of the bootstrap is one step.
const fullBar = 12

// row returns the line of a slot.
func row(node provisioning.ManagedNode, e provisioning.Explanation, width int) string {
	name, stage, color, done := string(node.Record.Node), node.Record.Stage.String(), cyan, 0
	why := plainly(strings.TrimPrefix(e.String(), name+": "))
	switch node.Record.Stage {
	case provisioning.StageLeaseRequested:
		done = 1
	case provisioning.StageLeaseCreated:
		done = 2
	case provisioning.StageEndpointKnown:
		done = 3
	case provisioning.StageBootstrapRunning:
		done = 3 + int(min(node.Record.Bootstrap.LastStage, provisioning.BootstrapStageWaitingForSwactorJoin))
		why = fmt.Sprintf("%v; %s", node.Record.Bootstrap.LastStage, why)
	case provisioning.StageSwactorJoined:
		done = 11
	case provisioning.StageDormant, provisioning.StageHandedOff:
		done = fullBar
	case provisioning.StageFailed:
		color = red
	}
	rule := e.Decision.Rule.Name
	switch {
	case node.Record.Stage == provisioning.StageDestroyed:
		color = grey
	case node.Intent == provisioning.Deleting: // the bar shows what is left to clean up
		stage, color, done = "deleting", red, 0
		if node.Record.Lease != "" {
			done = 3
		}
		if node.ActiveBootstrap != "" {
			done = 6
		}
	case node.Record.Ready:
		color = green
	case rule == "await-backoff" && e.Failures > 0:
		color = yellow
	}
	if e.Failures > 0 && (rule == "await-backoff" || rule == "await-restart") {
		why = fmt.Sprintf("%s; %s", plainly(e.LastError), why)
	}
	bar := paint(color, strings.Repeat("█", done)) + paint(grey, strings.Repeat("░", fullBar-done))
	return fmt.Sprintf("%-*s  %7d  %s  %s  %s", width, name, node.Attempt, paint(color, fmt.Sprintf("%-16s", stage)), bar, why)
}
