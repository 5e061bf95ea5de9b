// Package program describes what the machines of a group run, and what the store keeps of that. Package members delivers
// programs. provisiond reads them in order to say what a change would do.
package program

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/shell"
)

// Variable has the digest of the program in the BootSpec of a group whose machines are replaced for each change.
const Variable = "SWACTOR_PROGRAM"

// onceMark follows the words of a health command with CheckOnce, as in a BootSpec.
const onceMark = " # once"

// Definition is a program without the content of its files. Its JSON form must stay readable for later releases.
type Definition struct {
	Command   []string          `json:"command"`
	Setup     []string          `json:"setup,omitempty"`
	Env       map[string]string `json:"env,omitempty"`
	Files     string            `json:"files,omitzero"` // the digest of their archive
	Health    []string          `json:"health,omitempty"`
	CheckOnce bool              `json:"checkOnce,omitzero"`
	Change    []string          `json:"change,omitempty"`
}

// Digest names the whole program. Stores and machines have it, so it cannot change.
func (d *Definition) Digest() string {
	return digestOf(d.RunDigest(), d.healthWords(), shell.QuoteAll(d.Change))
}

// RunDigest leaves out the hooks, so it changes exactly when the command has to restart. It cannot change either.
func (d *Definition) RunDigest() string {
	return digestOf(shell.QuoteAll(d.Command), shell.QuoteAll(d.Setup), d.envWords(), d.Files)
}

func digestOf(parts ...string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte(shell.QuoteAll(parts))))
}

// The places in the Args of a BootSpec of package members.
const (
	healthArg = iota + 3
	changeArg
	commandArg
)

// RunsAs reports whether a BootSpec of package members starts the same command. It may have further variables.
func (d *Definition) RunsAs(boot *provisioning.BootSpec) bool {
	if len(d.Setup) > 0 || d.Files != "" || len(boot.Args) <= commandArg {
		return false
	}
	for name, value := range d.Env {
		if other, has := boot.Env[name]; !has || other != value {
			return false
		}
	}
	return slices.Equal(boot.Args[commandArg:], d.Command)
}

// IsBoot reports whether such a BootSpec also has the same hooks, so that its machines need nothing of the program.
func (d *Definition) IsBoot(boot *provisioning.BootSpec) bool {
	return d.RunsAs(boot) && boot.Args[healthArg] == d.healthWords() && boot.Args[changeArg] == shell.QuoteAll(d.Change)
}

// Script returns the program as a machine gets it.
func (d *Definition) Script() string {
	const format = "# program\nprogram_command=%s\nprogram_setup=%s\nprogram_env=%s\nprogram_health=%s\nprogram_change=%s\nprogram_files=%s\n# end\n"
	return fmt.Sprintf(format, shell.Quote(shell.QuoteAll(d.Command)), shell.Quote(shell.QuoteAll(d.Setup)), shell.Quote(d.envWords()),
		shell.Quote(d.healthWords()), shell.Quote(shell.QuoteAll(d.Change)), shell.Quote(d.Files))
}

func (d *Definition) healthWords() string {
	if d.CheckOnce && len(d.Health) > 0 {
		return shell.QuoteAll(d.Health) + onceMark
	}
	return shell.QuoteAll(d.Health)
}

func (d *Definition) envWords() string {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(d.Env)) {
		words = append(words, name+"="+d.Env[name])
	}
	return shell.QuoteAll(words)
}
