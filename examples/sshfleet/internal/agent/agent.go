// Package agent is the swactor of this fleet, the process that runs on every
// node and joins the swarm. It does nothing else.
package agent

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/examples/sshfleet/internal/join"
)

// Command is the subcommand that runs the agent.
const Command = "agent"

// retryAfter is the time until another try after a failed heartbeat.
const retryAfter = time.Second

// Main sends heartbeats until ctx is done, and returns the exit status of the process:
// 0, 2 if the environment is invalid, or [sshboot.ExitRefused]. It only prints its
// arguments.
func Main(ctx context.Context, arguments []string, getenv func(string) string, stdout, stderr io.Writer) int {
	attempt, err := strconv.ParseUint(getenv(sshboot.AttemptVariable), 10, 64)
	if err != nil {
		fmt.Fprintf(stderr, "fleet: %s: %v\n", sshboot.AttemptVariable, err)
		return 2
	}
	token, err := os.ReadFile(getenv(sshboot.TokenVariable))
	if err != nil {
		fmt.Fprintf(stderr, "fleet: %s: %v\n", sshboot.TokenVariable, err)
		return 2
	}
	agent := join.Agent{
		Address: getenv(sshboot.AddressVariable), Token: bytes.TrimSpace(token),
		Key: provisioning.ExternalKey{Run: provisioning.RunID(getenv(sshboot.RunVariable)),
			Node: provisioning.LogicalNodeID(getenv(sshboot.NodeVariable)), Attempt: provisioning.NodeAttemptID(attempt)},
		Swactor: provisioning.SwactorID("swactor-" + strings.ToLower(rand.Text()[:12])),
	}
	fmt.Fprintf(stdout, "%s of %s, attempt %d, arguments %q, joins at %s\n", agent.Swactor, agent.Key.Node, attempt, arguments, agent.Address)
	joined, last := false, ""
	for {
		next, err := agent.Beat(ctx)
		switch {
		case ctx.Err() != nil:
			fmt.Fprintln(stdout, "stopped")
			return 0
		case err == nil && !joined:
			joined = true
			fmt.Fprintln(stdout, "joined")
		case err != nil && err.Error() != last: // not the same line for hours
			last = err.Error()
			fmt.Fprintln(stderr, err)
		}
		// After the join, keep trying: a restarted controller may not know its
		// nodes yet.
		if errors.Is(err, join.ErrRefused) && !joined {
			return sshboot.ExitRefused
		}
		select {
		case <-time.After(cmp.Or(next, retryAfter)):
		case <-ctx.Done():
		}
	}
}
