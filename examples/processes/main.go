//go:build unix

// Command processes is a small but complete backend. It rents child processes,
// kills one, waits for its replacement, and gives everything back.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == machineArgument {
		if err := playMachine(os.Args[2]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	if status, end := arguments(os.Args[1:], os.Stderr); end {
		os.Exit(status)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	err := run(ctx, os.Stdout)
	cancel()
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

const usage = `usage: processes

Rents three child processes, kills one, waits for its replacement, and gives
everything back.

Exit status: 0 if all checks passed, 1 if one failed, 2 if the arguments are
invalid.
`

// arguments parses the command line. If end is true, the program exits with
// status.
func arguments(args []string, stderr io.Writer) (status int, end bool) {
	flags := flag.NewFlagSet("processes", flag.ContinueOnError)
	flags.SetOutput(stderr)
	flags.Usage = func() { fmt.Fprint(stderr, usage) }
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0, true
	case err != nil:
		return 2, true
	case flags.NArg() > 0:
		fmt.Fprintf(stderr, "processes: takes no arguments, not %q\n", flags.Arg(0))
		return 2, true
	}
	return 0, false
}

const (
	nodes  = 3
	victim = provisioning.LogicalNodeID("worker-1")
)

// run runs the program. It returns an error if a check fails.
func run(ctx context.Context, out io.Writer) (err error) {
	b, err := newBackend()
	if err != nil {
		return err
	}
	// Leave no process behind after an error, even if ctx has ended.
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		err = errors.Join(err, b.close(ctx))
	}()

	// 1. Start a controller with the desired state.
	say := log.New(out, "", log.Lmicroseconds).Printf // safe for concurrent use: OnEvent calls it too
	began, ready := time.Now(), make(chan provisioning.NodeAttemptID, 2)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Shape: provisioning.ClusterShape{
			RunID:      provisioning.RunID("processes-" + strings.ToLower(rand.Text()[:8])), // a new run ID each time
			Generation: 1,
			Groups: []provisioning.NodeGroupSpec{{
				GroupID: "worker", Count: nodes, Provider: "processes",
				Rollout:   provisioning.Rollout{Surge: 1},
				SwarmJoin: provisioning.SwarmJoinTemplate{OrchSwactorAddr: b.home.Addr().String()},
			}},
		},
		Backend: b,
		Store:   provisioning.NoStore, // a crash leaks nothing here, because the machines end with this process
		Retry: provisioning.RetryPolicy{
			InitialDelay: 200 * time.Millisecond, MaxDelay: time.Second, MaxRestartDelay: time.Minute,
			EndpointProbeInterval: 20 * time.Millisecond, OperationTimeout: 10 * time.Second,
		},
		OnEvent: func(e provisioning.Event) {
			switch e.Kind {
			case provisioning.EventAttemptStarted, provisioning.EventReady, provisioning.EventAttemptFailed,
				provisioning.EventDestroyed, provisioning.EventReaped:
				say("%v", e)
			}
			if e.Kind == provisioning.EventReady && e.Node == victim {
				select {
				case ready <- e.Attempt:
				default: // more events than expected; the checks below fail
				}
			}
		},
	})
	if err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		if err := controller.Run(ctx); err != nil {
			fail(err) // ends the waits below
		}
	})
	defer func() {
		// After Close no call of the backend is running.
		_, closeErr := controller.Close(context.WithoutCancel(ctx))
		running.Wait()
		fail(nil)
		err = errors.Join(err, closeErr)
	}()

	if err := controller.WaitConverged(ctx, 1); err != nil {
		return fmt.Errorf("processes: not converged: %w", err)
	}
	before := b.pids()
	say("Ready: %d nodes, in the processes %v.", len(before), before)
	if len(before) != nodes {
		return fmt.Errorf("processes: %d processes for %d nodes", len(before), nodes)
	}

	// 2. Kill one process. Its replacement has another attempt and key.
	say("Killing process %d of %s.", before[victim], victim)
	if err := syscall.Kill(before[victim], syscall.SIGKILL); err != nil {
		return err
	}
	first := <-ready
	select {
	case second := <-ready:
		say("%s is ready again: attempt %d replaced attempt %d.", victim, second, first)
	case <-ctx.Done():
		return fmt.Errorf("processes: not healed: %w", context.Cause(ctx))
	}
	if err := controller.WaitConverged(ctx, 1); err != nil {
		return fmt.Errorf("processes: not healed: %w", err)
	}
	after := b.pids()
	say("Healed: %d nodes, in the processes %v.", len(after), after)
	for node, pid := range before {
		if replaced := after[node] != pid; len(after) != nodes || replaced != (node == victim) {
			return fmt.Errorf("processes: %v became %v", before, after)
		}
	}

	// 3. Tear down the cluster. No process may be left.
	if err := controller.Teardown(ctx); err != nil {
		return fmt.Errorf("processes: not torn down: %w", err)
	}
	if billed, err := controller.Close(ctx); err != nil || len(billed) > 0 {
		return fmt.Errorf("processes: still billed: %v (%w)", billed, err)
	}
	for _, pid := range []int{before["worker-0"], before["worker-1"], before["worker-2"], after[victim]} {
		if err := syscall.Kill(pid, 0); !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("processes: process %d is still there (%v)", pid, err)
		}
	}
	say("Torn down: 4 processes were started, 1 was killed and replaced, none is left. It took %.1f s.", time.Since(began).Seconds())
	return nil
}
