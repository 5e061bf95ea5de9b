// Command quickstart runs a small fleet from its first machine to its teardown.
// The fleet converges, grows, loses a machine, stops a bad image, rolls out a good
// one and shrinks, on a slow provider that fails often.
//
// Time is virtual, so minutes take seconds. Runs with the same seed are
// identical.
package main

import (
	"context"
	_ "embed"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"

	"github.com/swactor/provisioning"
)

//go:embed fleet.json
var fleet []byte

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "quickstart:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	flags := flag.NewFlagSet("quickstart [flags] [SHAPE.json]", flag.ContinueOnError)
	seed := flags.Uint64("seed", 1, "`seed` of the faults; runs with the same seed are identical")
	speed := flags.Float64("speed", 25, "virtual seconds per second of the table")
	plain := flags.Bool("plain", false, "print a line for each event, instead of the table or the digest")
	plan := flags.Bool("plan", false, "print what the first pass would do and why, and exit")
	image := flags.String("image", "", "with -plan: also print what an update of every group to this `image` would change")
	journal := flags.String("journal", "", "write the journal of the run to this `file`, which must not exist; see examples/replay")
	if err := flags.Parse(args); err != nil {
		return err
	}
	shape, err := readShape(flags.Arg(0))
	if err != nil {
		return err
	}
	var kept io.Writer
	if *journal != "" {
		file, err := os.OpenFile(*journal, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		defer file.Close() // the driver reports failed writes
		kept = file
	}
	var shown view
	switch {
	case *plan:
		shown = &lines{io.Discard}
	case *plain:
		shown = &lines{out}
	case *speed > 0 && isTerminal(out):
		shown = &table{out, *speed}
	default:
		shown = newDigest(out)
	}
	s, err := newStory(*seed, shape, shown, kept)
	if err != nil {
		return err
	}
	if *plan {
		return s.plan(ctx, out, *image)
	}
	err = s.tell(ctx)
	s.printSummary(out)
	if err = errors.Join(err, s.controller.Driver().JournalErr()); err == nil {
		fmt.Fprintln(out, "All checks passed.")
	}
	return err
}

// readShape reads a shape, by default fleet.json. A misspelled field could cost money,
// so it is refused.
func readShape(name string) (shape provisioning.ClusterShape, err error) {
	text := fleet
	if name != "" {
		if text, err = os.ReadFile(name); err != nil {
			return shape, err
		}
	}
	if shape, err = provisioning.ParseShape(text); err == nil && len(shape.Groups) == 0 {
		err = errors.New("the shape has no group")
	}
	return shape, err
}

// isTerminal reports whether out is a terminal. The null device is none, but has the
// same mode.
func isTerminal(out io.Writer) bool {
	file, ok := out.(*os.File)
	if !ok || file.Name() == os.DevNull {
		return false
	}
	info, err := file.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
