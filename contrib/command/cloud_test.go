//go:build unix

// This file holds the cloud of the tests.

package commandprovisioning_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

const settle = 300 * time.Millisecond

var (
	secret = make(sshboot.Secret, 32)
	group  = provisioning.NodeGroupSpec{GroupID: "vm", Count: 3, Shape: provisioning.NodeShape{Image: "any"}}
	first  = providertest.Request(group.Shape)
)

// cloud is the directory of testdata/bin/cloud. Files that begin with a dot are no machines.
type cloud string

func newCloud(t *testing.T) cloud {
	t.Parallel()
	return cloud(t.TempDir())
}

func (c cloud) env() []string {
	bin, _ := filepath.Abs("testdata/bin")
	return []string{"CLOUD=" + string(c), "PATH=" + bin + ":" + os.Getenv("PATH")}
}

// config returns a program that runs some lines of shell, and then testdata/dir.sh.
func (c cloud) config(before string) commandprovisioning.Config {
	return commandprovisioning.Config{
		Command: []string{"/bin/sh", "-c", before + "\n" + `exec testdata/dir.sh "$1"`, "sh"}, Env: c.env(),
		Reads: []string{"image"}, Secret: secret, Settle: settle, ListGap: time.Millisecond,
	}
}

func (c cloud) open(t *testing.T, before string, changes ...func(*commandprovisioning.Config)) *commandprovisioning.Provider {
	config := c.config(before)
	for _, change := range changes {
		change(&config)
	}
	provider, err := commandprovisioning.New(config)
	require.NoError(t, err)
	return provider
}

func withGet(config *commandprovisioning.Config) { config.Get = true }

// on returns shell text that runs only for one verb.
func on(verb, text string) string { return `if [ "$1" = ` + verb + " ]; then " + text + "\nfi\n" }

// rent makes the machine of the request first with a program that has no fault.
func (c cloud) rent(t *testing.T) provisioning.ProviderLeaseID {
	made, err := c.open(t, "").CreateLease(t.Context(), first)
	require.NoError(t, err)
	return made.Lease
}

func (c cloud) files() []string {
	files, _ := filepath.Glob(string(c) + "/[^.]*")
	return files
}

// of returns the machines that were made for a key, even if their label has got a prefix.
func (c cloud) of(key provisioning.ExternalKey) (files []string) {
	for _, file := range c.files() {
		if text, err := os.ReadFile(file); err == nil && strings.HasSuffix(string(text), key.Label()+"\n") {
			files = append(files, file)
		}
	}
	return files
}

// edit puts text before the label of a machine.
func (c cloud) edit(key provisioning.ExternalKey, text string) error {
	next := filepath.Join(string(c), ".next")
	if err := os.WriteFile(next, []byte(text+key.Label()+"\n"), 0o600); err != nil {
		return err
	}
	return os.Rename(next, c.of(key)[0])
}

func (c cloud) read(t *testing.T, name string) string {
	text, err := os.ReadFile(filepath.Join(string(c), name))
	require.NoError(t, err)
	return string(text)
}

func (c cloud) has(name string) bool {
	_, err := os.Stat(filepath.Join(string(c), name))
	return err == nil
}

// The settle time of these requests is over.

func destroyOf(lease provisioning.ProviderLeaseID) provisioning.DestroyLeaseRequest {
	return provisioning.DestroyLeaseRequest{Key: first.Key, Lease: lease, CreatesSent: 1, Now: time.Now()}
}

func lookupOf(lease provisioning.ProviderLeaseID) provisioning.LookupEndpointRequest {
	return provisioning.LookupEndpointRequest{Key: first.Key, Lease: lease, CreatesSent: 1, Now: time.Now()}
}

func listed(t *testing.T, provider provisioning.Lister) (machines []provisioning.Machine, err error) {
	for m, err := range provider.ListMachines(t.Context(), first.Key.Run) {
		if err != nil {
			return machines, err
		}
		machines = append(machines, m)
	}
	return machines, nil
}
