package driving

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"
)

// askEvery is the interval between two looks at the progress of a teardown.
const askEvery = 100 * time.Millisecond

// Teardown makes the running controller of a directory destroy all machines, and
// prints the progress until it has exited. It returns true if no machines are
// left. Otherwise no controller is running, or it was killed: use [Open] without
// options.
func Teardown(ctx context.Context, dir string, out io.Writer) (done bool, err error) {
	if there, err := exists(dir); err != nil {
		return false, err
	} else if !there { // possibly a directory of something else
		fmt.Fprintf(out, "There is no fleet in %s.\n", dir)
		return true, nil
	}
	if err := ask(ctx, dir, "teardown", nil, new(any)); errors.Is(err, ErrNoController) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	for last := ""; ; {
		f, err := Look(ctx, dir)
		if ctx.Err() != nil {
			return false, fmt.Errorf("%w; the controller keeps destroying machines", context.Cause(ctx))
		}
		if err != nil { // the controller has exited
			break
		}
		if line := fmt.Sprintf("tearing down: %d slots left, %d with a machine", len(f.Slots), f.Status.Billed); line != last {
			fmt.Fprintln(out, line)
			last = line
		}
		select {
		case <-time.After(askEvery):
		case <-ctx.Done():
		}
	}
	there, err := exists(dir)
	if !there && err == nil {
		fmt.Fprintf(out, noMachines, dir)
	}
	return !there, err
}

const noMachines = "No machines are left in %s.\n"

// exists reports whether there may be machines of a directory.
func exists(dir string) (bool, error) {
	_, err := os.Stat(RunPath(dir, ""))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return true, err
}
