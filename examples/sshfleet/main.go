// Command sshfleet runs a fleet on hosts that you already have. It claims them,
// starts agents on them over OpenSSH, and releases them when they are no longer
// needed.
package main

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/swactor/provisioning/examples/sshfleet/internal/agent"
	"github.com/swactor/provisioning/examples/sshfleet/internal/cli"
)

const usage = `usage: sshfleet COMMAND [flags]

  up -hosts FILE -shape FILE   drive a fleet until interrupted; the next up continues
  plan -shape FILE             print what would change with this file
  status                       print what every slot does, and why
  explain SLOT                 print the details of one slot
  resume                       go on after fleet.db was moved or restored,
                               and end the claims that it does not know
  teardown                     end all claims
  claims                       list the claims on all hosts and their owners
  release HOST TOKEN           end a claim of another or a lost fleet
  agent                        run the agent of a host

All commands but agent take -dir DIR, the directory of the fleet.
"sshfleet COMMAND -h" lists the other flags.

Exit status: 0 on success, 1 on failure, 2 if the arguments are invalid.
`

var program = cli.Program{
	Name:  "sshfleet",
	Usage: usage,
	Dir:   ".sshfleet", // short, because the path of a Unix socket has a small maximum length
	Commands: map[string]func(*cli.Command, []string) error{
		"up":       up,
		"plan":     cli.Plan,
		"status":   cli.Status,
		"explain":  cli.Explain,
		"resume":   cli.Resume,
		"teardown": teardown,
		"claims":   claims,
		"release":  release,
	},
}

func main() {
	if len(os.Args) > 1 && os.Args[1] == agent.Command {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		os.Exit(agent.Main(ctx, os.Args[2:], os.Getenv, os.Stdout, os.Stderr))
	}
	os.Exit(program.Main())
}

// hostsFlag defines the flag -hosts.
func hostsFlag(c *cli.Command) *string {
	return c.Flags.String("hosts", "hosts.yaml", "the inventory `FILE`")
}

// commandLine returns the beginning of a command that users can run.
func commandLine(c *cli.Command, name, hostFile string) string {
	return fmt.Sprintf("sshfleet %s -dir %s -hosts %s", name, c.Dir, hostFile)
}
