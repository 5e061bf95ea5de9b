// This file starts machines whose image has Slurm's packages, but nothing of the cluster.

package slurm

import (
	"cmp"
	"context"
	_ "embed"
	"net"
	"regexp"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
)

// KeyVariable is the secret in which [BootConfigless] expects the cluster's munge key, in base64.
const KeyVariable = "MUNGE_KEY"

// serverVariable tells a machine where to fetch slurm.conf. Slurm's own commands read it too.
const serverVariable = "SLURM_CONF_SERVER"

var (
	//go:embed configless.sh
	configlessSource string
	//go:embed hosts-prolog.sh
	hostsProlog string

	commentLines = regexp.MustCompile(`(?m)^(#.*)?\n`)
)

// BootConfigless is like [Boot] for an image that has systemd, munge, slurmd and sinfo, but neither slurm.conf
// nor the munge key. The machine installs the key, restarts munged, and lets slurmd fetch slurm.conf from
// slurmctld. Unless the image has a file /etc/slurm/hosts-prolog, it also writes the prolog of docs/slurm.md there.
//
// Set [CloudConfig.Configless], and pass the key to [agents.Scaler.SetSecrets] as [KeyVariable]. The key is then
// in neither the store nor the user data, and jobs do not inherit it.
//
// It fails on an image with the Rust coreutils, such as Ubuntu 25.10, so use [BootConfiglessPortable] for a new group.
func BootConfigless() provisioning.BootSpec { return bootConfigless(configlessSource) }

// BootConfiglessPortable is [BootConfigless] with a script that also works with the Rust coreutils. It is another
// spec, so a group that changes from one to the other replaces its machines.
func BootConfiglessPortable() provisioning.BootSpec {
	// Their install fails if it reads from a pipe and the target exists, and the package munge always leaves a key.
	// See https://github.com/uutils/coreutils/issues/12407.
	const installKey = `printf %s "$MUNGE_KEY"`
	return bootConfigless(strings.Replace(configlessSource, installKey, "rm -f /etc/munge/munge.key\n"+installKey, 1))
}

func bootConfigless(script string) provisioning.BootSpec {
	boot := agents.Boot("sh", "-c", commentLines.ReplaceAllString(script, ""), "slurmd", hostsProlog)
	boot.Env[agents.ProbeVariable] = Probe
	return boot
}

// variables returns what Enroll gives a machine. It calls Slurm only if no survey has come before (N5).
func (c *Cloud) variables(ctx context.Context) (map[string]string, error) {
	if !c.config.Configless {
		return nil, nil
	}
	server := func() string {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.settings.confServer()
	}
	if server() == "" {
		if err := c.Check(ctx); err != nil {
			return nil, err
		}
	}
	return map[string]string{serverVariable: server()}, nil
}

const firstHost = "SlurmctldHost[0]"

// confServer returns the address of the primary slurmctld, or "" if the settings lack it. The host is a name, as
// in "head", or a name with an address, as in "head(10.0.0.5)". The port may be a range, as in "6820-6823".
func (has settings) confServer() string {
	name, address, _ := strings.Cut(strings.TrimSuffix(has[firstHost], ")"), "(")
	port, _, _ := strings.Cut(has["SlurmctldPort"], "-")
	if name == "" || port == "" {
		return ""
	}
	return net.JoinHostPort(cmp.Or(address, name), port)
}
