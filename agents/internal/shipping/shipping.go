// Package shipping writes the files and the setup of a scaled group into its boot, and reads them back.
//
// The boot is part of the spec, so a change of what [Boot] returns would replace machines. It therefore adds only a few
// lines to the shim of package agents, which fetch the rest of the script from the scaler.
package shipping

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/shell"
)

const (
	filesVariable = "AGENTS_FILES" // the digest of the archive
	setupVariable = "AGENTS_SETUP" // the command, quoted for a shell

	// getReady is where the shim ends the boot.
	getReady = `touch "$dir/ready"`
	install  = `until report install=script&&[ "$order" = run ];do sleep 1;done;eval "#$answer"` + "\n"
	// Over SSH, a machine has no credential until its boot is over.
	refuseSSH = `: "${PHONEHOME:?files and setup need it}"` + "\n"
)

// ErrNoShim means that a boot does not come from package agents.
var ErrNoShim = errors.New("files and setup need a start command that runs the scaler's shim")

// Boot returns a copy of boot that installs an archive and runs a setup before its machine gets ready. Either may be
// empty. They replace those that boot has, and a boot that has never had any stays as it is.
func Boot(boot provisioning.BootSpec, digest string, setup []string) (provisioning.BootSpec, error) {
	if !ships(boot) {
		if digest == "" && len(setup) == 0 {
			return boot, nil
		}
		shim := slices.IndexFunc(boot.Args, func(word string) bool { return strings.Contains(word, getReady) })
		if shim < 0 {
			return provisioning.BootSpec{}, ErrNoShim
		}
		boot.Args = slices.Clone(boot.Args)
		boot.Args[shim] = refuseSSH + strings.Replace(boot.Args[shim], getReady, install+getReady, 1)
	}
	boot.Env = maps.Collect(maps.All(boot.Env))
	boot.Env[filesVariable], boot.Env[setupVariable] = digest, shell.QuoteAll(setup)
	return boot, nil
}

// WithDigest returns a copy of a result of [Boot] that installs another archive.
func WithDigest(boot provisioning.BootSpec, digest string) provisioning.BootSpec {
	boot.Env = maps.Clone(boot.Env)
	boot.Env[filesVariable] = digest
	return boot
}

// DigestOf returns the digest of the archive that a boot installs, or "".
func DigestOf(boot provisioning.BootSpec) string {
	if !ships(boot) { // the variable would be the user's own
		return ""
	}
	return boot.Env[filesVariable]
}

func ships(boot provisioning.BootSpec) bool {
	return slices.ContainsFunc(boot.Args, func(word string) bool { return strings.HasPrefix(word, refuseSSH) })
}
