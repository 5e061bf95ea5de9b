// Package commandtest checks the program of a command provider. [CheckProgram] needs three
// machines and suits a real account. [Check] needs a test server or local machines.
package commandtest

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/internal/program"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// Subject is a cloud for one case of [Check].
type Subject struct {
	Env []string // added to that of the Config, for example to name a new test server
	// Live, Kill and Unlist are as in [fakebackend.Subject]. Unlist may be nil.
	Live   func(provisioning.ExternalKey) (int, error)
	Kill   func(provisioning.ExternalKey) error
	Unlist func(provisioning.ExternalKey) error
}

// loseAnswer runs its arguments. If the directory $0 has a file with the name of the verb, it
// removes the file, and reports a failure whatever the program did.
const loseAnswer = `for verb; do :; done; [ -e "$0/$verb" ] || exec "$@"; rm "$0/$verb"; "$@" >/dev/null; exit 1`

// Check runs [fakebackend.Check] for a provider with the given settings, without
// the case about agents and those in skip. The cases run at the same time. They make about 150
// machines and connect to none, and they wait for the settle time, so set a short one.
//
// class is [fakebackend.Name] if the cloud refuses a second machine with the same name, and
// [fakebackend.Label] otherwise.
func Check(t *testing.T, config commandprovisioning.Config, group provisioning.NodeGroupSpec, class fakebackend.Class, open func(*testing.T) Subject, skip ...string) {
	_, err := commandprovisioning.New(config)
	require.NoError(t, err)
	providertest.Check(t, group, class, cmp.Or(config.Settle, commandprovisioning.DefaultSettle), func(t *testing.T) providertest.Subject {
		s, dir, config := open(t), t.TempDir(), config
		config.Command = slices.Concat([]string{"/bin/sh", "-c", loseAnswer, dir}, config.Command)
		config.Env = slices.Concat(config.Env, s.Env)
		provider, err := commandprovisioning.New(config)
		require.NoError(t, err)
		return providertest.Subject{
			Provider: provider, Live: s.Live, Kill: s.Kill, Unlist: s.Unlist,
			LoseAnswer: func(_ provisioning.ExternalKey, kind provisioning.OperationKind) {
				verb := program.Create
				if kind == provisioning.DestroyLease {
					verb = program.Destroy
				}
				file := filepath.Join(dir, string(verb))
				require.NoError(t, os.WriteFile(file, nil, 0o600))
				t.Cleanup(func() { assert.NoFileExists(t, file, "no answer of %s was lost", verb) })
			},
		}
	}, skip...)
}
