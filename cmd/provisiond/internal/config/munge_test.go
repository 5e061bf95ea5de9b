package config

import (
	"encoding/base64"
	"io/fs"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/slurm"
)

func slurmFile(keys, more string) string {
	return head + "systems: {s: {slurm: {" + keys + "}}}\ngroups: {g: {jobs: {max: 1, node: CPUs=1}" + more + "}}"
}

const withKey = "mungeKeyFile: munge.key"

func TestOnlyAMungeKeyChangesTheStartScript(t *testing.T) {
	without := parsed(t, slurmFile("", "")).Groups[0]
	require.Equal(t, slurm.Boot(), without.Spec.Boot)
	require.Empty(t, without.Secrets)

	want := slurm.BootConfiglessPortable()
	want.Env["SITE"] = "a"
	require.Equal(t, want, parsed(t, slurmFile(withKey, ", env: {SITE: a}")).Groups[0].Spec.Boot)

	want = agents.Boot("start")
	want.Env[agents.ProbeVariable] = slurm.Probe
	own := parsed(t, slurmFile(withKey, ", command: [start]")).Groups[0]
	require.Equal(t, want, own.Spec.Boot)
	require.Contains(t, own.Secrets, slurm.KeyVariable)
}

func TestTheMungeKeyKeepsEveryByte(t *testing.T) {
	dir := t.TempDir()
	f, err := Read(write(t, dir, "p.yaml", slurmFile(withKey, "")))
	require.NoError(t, err)
	read := func(key string) (map[string]string, error) {
		write(t, dir, "munge.key", key)
		return f.Groups[0].ReadSecrets()
	}
	_, err = f.Groups[0].ReadSecrets()
	require.ErrorIs(t, err, fs.ErrNotExist)

	for _, key := range []string{"\ufeff\x00\xff" + strings.Repeat("k", 30) + "\r\n", strings.Repeat("\n", minMungeKey)} {
		secrets, err := read(key)
		require.NoError(t, err)
		require.Equal(t, map[string]string{slurm.KeyVariable: base64.StdEncoding.EncodeToString([]byte(key))}, secrets)
	}
	for _, size := range []int{0, minMungeKey - 1, maxMungeKey + 1} {
		_, err := read(strings.Repeat("k", size))
		require.ErrorContains(t, err, "systems.s.slurm.mungeKeyFile: the file has ")
		require.NotContains(t, err.Error(), "kkk")
	}
}

func TestTheVariablesOfAMungeKeyAreTaken(t *testing.T) {
	for _, more := range []string{", secretFiles: {MUNGE_KEY: key.b64}", ", env: {MUNGE_KEY: a}", ", env: {SLURM_CONF_SERVER: head}"} {
		parsed(t, slurmFile("", more))
		_, err := Parse([]byte(slurmFile(withKey, more)), "p.yaml")
		require.ErrorContains(t, err, "is set by the service, because the system has a mungeKeyFile", more)
	}
}
