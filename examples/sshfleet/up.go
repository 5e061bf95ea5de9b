package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/examples/sshfleet/internal/atomicfile"
	"github.com/swactor/provisioning/examples/sshfleet/internal/backend"
	"github.com/swactor/provisioning/examples/sshfleet/internal/cli"
	"github.com/swactor/provisioning/examples/sshfleet/internal/driving"
	"github.com/swactor/provisioning/examples/sshfleet/internal/inventory"
	"github.com/swactor/provisioning/examples/sshfleet/internal/join"
)

// commandTimeout bounds the start of a host's bootstrap, and its clean-up command.
// The whole bootstrap, with its verify commands, may take twice as long.
const commandTimeout = 10 * time.Minute

// listEvery is the interval between two lists of the claims. A list runs a script
// on every host.
const listEvery = time.Minute

// policy is the retry policy for hosts that already exist. A claim takes little
// time, and an unreachable host may soon answer again. Only the commands of a
// shape take long.
var policy = provisioning.RetryPolicy{
	InitialDelay: time.Second, MaxDelay: 30 * time.Second, Jitter: 0.3, OperationTimeout: time.Minute,
	OperationTimeouts: map[provisioning.OperationKind]time.Duration{
		provisioning.StartBootstrap: commandTimeout, provisioning.DestroyLease: commandTimeout,
	},
	EndpointTimeout: time.Minute, BootstrapTimeout: 2 * commandTimeout,
}

func up(c *cli.Command, args []string) error {
	hostFile := hostsFlag(c)
	options := driving.Flags(c.Flags)
	var address driving.JoinAddress
	c.Flags.StringVar(&address.Listen, "join", "", "listen for agents at `ADDR`; the default is a free port of 127.0.0.1")
	c.Flags.StringVar(&address.Advertise, "advertise", "", "the `ADDR` at which hosts reach the controller, if it differs from -join")
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	return drive(c, options, *hostFile, address)
}

// teardown makes a running controller end all claims and exit. If none is
// running, or if it is killed meanwhile, a controller in this process does that.
func teardown(c *cli.Command, args []string) error {
	hostFile := hostsFlag(c)
	if _, err := c.Parse(args, 0); err != nil {
		return err
	}
	ctx, cancel := c.Context()
	done, err := driving.Teardown(ctx, c.Dir, c.Out)
	cancel()
	if done || err != nil {
		return err
	}
	return drive(c, nil, *hostFile, driving.JoinAddress{})
}

// recordPath returns the path of the [backend.Record].
func recordPath(c *cli.Command) string { return driving.RunPath(c.Dir, "claims.json") }

// drive runs a controller. Without options it ends all claims.
func drive(c *cli.Command, options *driving.Options, hostFile string, address driving.JoinAddress) (err error) {
	all, err := inventory.Read(hostFile)
	if err != nil {
		return err
	}
	ctl, err := driving.Open(driving.Program{
		Dir: c.Dir, Out: c.Out, Errs: c.Errs, Interrupts: c.Interrupts, GiveBack: commandLine(c, "teardown", hostFile),
		Repair: "Restore the store from a backup. If there is none, move " + c.Dir + " away. Then this command prints how to end each claim: " +
			commandLine(c, "claims", hostFile),
	}, options)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, ctl.Close()) }()
	secrets, err := makeSecrets(c.Dir)
	if err != nil {
		return err
	}
	if address, err = ctl.JoinAddress(address); err != nil {
		return err
	}
	b, err := backend.Open(backend.Config{
		Hosts: all, Secrets: secrets, Record: recordPath(c), JoinAddress: address.Listen, Advertise: address.Advertise,
		Billed: func() []provisioning.BilledSlot { return ctl.Host.Billed() },
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, b.Close()) }()
	isRemote := func(h *inventory.Host) bool { return !strings.HasPrefix(h.Endpoint.Host, "127.") }
	if options != nil && strings.HasPrefix(b.JoinAddr, "127.") && slices.ContainsFunc(all, isRemote) {
		fmt.Fprintf(c.Errs, "Agents of other computers cannot join at %s: see -join and -advertise.\n", b.JoinAddr)
	}
	return ctl.Drive(provisioning.ControllerConfig{Backend: b, Retry: policy, InventoryInterval: listEvery, SettleTime: backend.SettleTime})
}

// makeSecrets creates the directory of secrets with a join token in it, and
// returns its path. An existing token is kept.
func makeSecrets(dir string) (string, error) {
	secrets := filepath.Join(dir, "secrets")
	if err := os.MkdirAll(secrets, 0o700); err != nil {
		return "", err
	}
	err := atomicfile.Create(filepath.Join(secrets, join.DefaultTokenRef), []byte(rand.Text()+rand.Text()+"\n"))
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return "", err
	}
	return secrets, nil
}
