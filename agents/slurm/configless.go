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

// KeyVariable is the secret in which [BootConfiglessPortable] expects the cluster's munge key, in base64.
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

// BootConfiglessPortable is like [Boot] for an image that has systemd, munge, slurmd and sinfo, but neither slurm.conf
// nor the munge key. The machine installs the key, restarts munged, and lets slurmd fetch slurm.conf from
// slurmctld. Unless the image has a file /etc/slurm/hosts-prolog, it also writes the prolog of docs/slurm.md there.
// The script works with the GNU and the Rust coreutils.
//
// Set [CloudConfig.Configless], and pass the key to [agents.Scaler.SetSecrets] as [KeyVariable]. The key is then
// in neither the store nor the user data, and jobs do not inherit it.
func BootConfiglessPortable() provisioning.BootSpec {
	boot := agents.Boot("sh", "-c", commentLines.ReplaceAllString(configlessSource, ""), "slurmd", hostsProlog)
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
