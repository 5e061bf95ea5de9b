//go:build unix

package slurm_test

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents/slurm"
)

// fromManual returns the block of docs/slurm.md that follows a comment.
func fromManual(t *testing.T, comment string) string {
	page, err := os.ReadFile("../../docs/slurm.md")
	require.NoError(t, err)
	found := regexp.MustCompile("(?s)( *)<!-- " + comment + " -->\n *```\\w*\n(.*?) *```").FindStringSubmatch(string(page))
	require.NotNil(t, found, comment)
	return regexp.MustCompile("(?m)^"+found[1]).ReplaceAllString(found[2], "")
}

// neededLines returns the lines that Check prints for a cluster that has none of them.
func neededLines(t *testing.T, config slurm.CloudConfig) string {
	play(t, prints("NodeName=own CPUAlloc=0 CPUEfctv=1 State=IDLE"), "")
	cloud, err := slurm.NewCloud(config)
	require.NoError(t, err)
	err = cloud.Check(t.Context())
	require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
	_, lines, _ := strings.Cut(err.Error(), "restart of slurmctld:\n")
	return lines
}

func TestCheckPrintsTheLinesOfTheManual(t *testing.T) {
	want, _, _ := strings.Cut(fromManual(t, "slurm.conf: power saving"), "\nPartitionName=")
	config := slurm.CloudConfig{Prefix: "cpu", Count: 50, Node: "CPUs=8 RealMemory=31000", Configless: true}
	assert.Equal(t, want, neededLines(t, config))
	config.Configless = false
	assert.Equal(t, strings.Replace(want, ",enable_configless", "", 1), neededLines(t, config))
}

func TestTheLinesLetEachCPURunAJob(t *testing.T) {
	for node, want := range map[string]string{
		"CPUs=2 RealMemory=7000":    "CR_CPU_Memory\nDefMemPerCPU=3500\nNodeName=",
		"realmemory=1000 cpus=3":    "CR_CPU_Memory\nDefMemPerCPU=300\nNodeName=",
		"CPUs=2":                    "CR_CPU\nNodeName=", // Slurm gives such a node 1 MB
		"Sockets=2 RealMemory=7000": "CR_CPU\nNodeName=",
	} {
		assert.Contains(t, neededLines(t, slurm.CloudConfig{Prefix: "n", Count: 1, Node: node}), "SelectType=select/cons_tres\nSelectTypeParameters="+want, node)
	}
}

func TestTheLinesDeclareEachTypeOfGres(t *testing.T) {
	for node, want := range map[string]string{
		"CPUs=8 Gres=gpu:1":                "gpu",
		"gres=gpu:a100:1,shard:8,gpu:t4:2": "gpu,shard",
	} {
		assert.Contains(t, neededLines(t, slurm.CloudConfig{Prefix: "n", Count: 1, Node: node}), "\nGresTypes="+want+"\nNodeName=", node)
	}
}

func TestNodesAreNumberedAsConfigured(t *testing.T) {
	for want, config := range map[string]slurm.CloudConfig{
		"n[1-50]":    {Count: 50, FirstNumber: 1},
		"n[001-050]": {Count: 50, FirstNumber: 1, Digits: 3},
		"n[00-119]":  {Count: 120, Digits: 2},
		"n07":        {Count: 1, FirstNumber: 7, Digits: 2},
	} {
		config.Prefix, config.Node = "n", "CPUs=1"
		assert.Contains(t, neededLines(t, config), "NodeName="+want+" ")
	}
}

func TestCheckFindsANodeBeforeTheFirst(t *testing.T) {
	openCloud(t, 3, "IDLE+POWERED_DOWN", "")
	cloud, err := slurm.NewCloud(slurm.CloudConfig{Prefix: "n", Count: 2, FirstNumber: 1, Node: "Boards=1"})
	require.NoError(t, err)
	assert.ErrorContains(t, cloud.Check(t.Context()), "there is a node n0, but only n[1-2] would get machines")
}

func TestCheckSaysHowSlurmNumbersTheNodes(t *testing.T) {
	openCloud(t, 3, "IDLE+POWERED_DOWN", "")
	check := func(config slurm.CloudConfig) string {
		config.Node = "Boards=1"
		cloud, err := slurm.NewCloud(config)
		require.NoError(t, err)
		err = cloud.Check(t.Context())
		require.ErrorContains(t, err, "there is no node")
		return err.Error()
	}
	assert.Contains(t, check(slurm.CloudConfig{Prefix: "n", Count: 3, FirstNumber: 1, Digits: 3}), "to begin at n0, set firstNumber to 0 and digits to 1")
	assert.NotContains(t, check(slurm.CloudConfig{Prefix: "n", Count: 4}), "firstNumber")
	assert.NotContains(t, check(slurm.CloudConfig{Prefix: "gpu", Count: 3}), "firstNumber")
}

// cloudWith returns a cloud of one node that powers up, whose slurmctld has further settings.
func cloudWith(t *testing.T, settings, node string, configless bool) *slurm.Cloud {
	play(t, `case "$*" in
*config) `+prints(goodSettings+settings)+` ;;
*nodes) echo NodeName=n0 CPUAlloc=0 CPUEfctv=1 NodeAddr=a Partitions=p State=IDLE+CLOUD+POWERING_UP ;;
esac`, "")
	cloud, err := slurm.NewCloud(slurm.CloudConfig{Prefix: "n", Count: 1, Node: node, Configless: configless})
	require.NoError(t, err)
	return cloud
}

func TestWholeNodesGetAWarning(t *testing.T) {
	warnings := func(selectType, node string) []string {
		cloud := cloudWith(t, "SelectType = "+selectType, node, false)
		require.NoError(t, cloud.Check(t.Context()), "a site may want whole nodes")
		return cloud.Warnings()
	}
	whole := warnings("select/linear", "CPUs=2 RealMemory=7000")
	require.Len(t, whole, 1)
	assert.Contains(t, whole[0], "SelectType=select/cons_tres, SelectTypeParameters=CR_CPU_Memory, DefMemPerCPU=3500")
	assert.Empty(t, warnings("select/linear", "CPUs=1"))
	assert.Empty(t, warnings("select/cons_tres", "CPUs=2"))
}

func TestSuspendExcNodesGetsAWarning(t *testing.T) {
	for list, want := range map[string]int{"(null)": 0, "login,n[1-3]": 0, "n0": 1, "login,n[0-3]:2": 1} {
		cloud := cloudWith(t, "SuspendExcNodes = "+list, "CPUs=1", false)
		require.NoError(t, cloud.Check(t.Context()))
		assert.Len(t, cloud.Warnings(), want, list)
	}
}

func TestJobsThatAReconfigureCouldEndGetAWarning(t *testing.T) {
	for settings, want := range map[string]int{
		`PrologFlags = (null)\nReturnToService = 0`:        1,
		`PrologFlags = Serial\nReturnToService = 1`:        1,
		`PrologFlags = Alloc,Contain\nReturnToService = 0`: 0,
		`PrologFlags = (null)\nReturnToService = 2`:        0,
	} {
		cloud := cloudWith(t, settings, "CPUs=1", false)
		require.NoError(t, cloud.Check(t.Context()))
		assert.Len(t, cloud.Warnings(), want, settings)
	}
}

func TestAConfiglessMachineLearnsWhereSlurmctldIs(t *testing.T) {
	const enabled = `SlurmctldParameters = cloud_reg_addrs,enable_configless\n`
	for settings, want := range map[string]string{
		`SlurmctldHost[0] = head(10.0.0.5)\nSlurmctldHost[1] = spare(10.0.0.6)\nSlurmctldPort = 6817`: "10.0.0.5:6817",
		`SlurmctldHost[0] = head\nSlurmctldPort = 6820-6823`:                                          "head:6820",
	} {
		variables, err := cloudWith(t, enabled+settings, "CPUs=1", true).Enroll(t.Context(), "n0")
		require.NoError(t, err)
		assert.Equal(t, map[string]string{"SLURM_CONF_SERVER": want}, variables)
	}

	for settings, want := range map[string]string{
		`SlurmctldHost[0] = head\nSlurmctldPort = 6817`: "must have enable_configless",
		enabled: "SlurmctldHost[0] is",
	} {
		_, err := cloudWith(t, settings, "CPUs=1", true).Survey(t.Context())
		assert.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		assert.ErrorContains(t, err, want)
	}

	variables, err := cloudWith(t, "", "CPUs=1", false).Enroll(t.Context(), "n0")
	require.NoError(t, err)
	assert.Empty(t, variables)
}

func TestConfiglessMachinesGetThePrologOfTheManual(t *testing.T) {
	assert.Contains(t, slurm.BootConfiglessPortable().Args, fromManual(t, "prolog"))
}

func TestAConfiglessMachineNamesTheProgramThatItLacks(t *testing.T) {
	args := slurm.BootConfiglessPortable().Args
	start := exec.Command("sh", args[4:]...) // the shim comes before
	start.Env = []string{"PATH=" + t.TempDir()}
	out, err := start.CombinedOutput()
	assert.EqualError(t, err, "exit status 1")
	assert.Equal(t, "cannot start slurmd: munged is not installed\n", string(out))
}

// The limit cannot be raised in every test environment, so a function plays ulimit, and fails as in a container.
func TestSlurmdGetsItsNameAndMayLockMemory(t *testing.T) {
	bin := t.TempDir()
	for _, program := range []string{"slurmd", "hostname", "munged", "sinfo", "pgrep", "base64", "install", "systemctl", "rm"} {
		require.NoError(t, os.WriteFile(bin+"/"+program, []byte("#!/bin/sh\necho "+program+` "$@"`), 0o700))
	}
	for _, boot := range []provisioning.BootSpec{slurm.Boot("--conf-server", "head"), slurm.BootConfiglessPortable()} {
		args := boot.Args[4:] // the shim comes before
		args[1] = `ulimit() { echo ulimit "$@"; false; }; ` + args[1]
		start := exec.Command("sh", args...)
		start.Env = []string{"PATH=" + bin, "AGENT_NAME=cpu1", "MUNGE_KEY=a", "SLURM_CONF_SERVER=head"}
		out, err := start.CombinedOutput()
		require.NoError(t, err, "%s", out)
		assert.Contains(t, string(out), "ulimit -l unlimited\nhostname cpu1\nslurmd -D -b -N cpu1 --conf-server head\n")
	}
}

// rustInstall is like the install of the Rust coreutils in one respect: it cannot replace a file with the text of a pipe.
const rustInstall = `
while [ $# -gt 2 ]; do shift; done
if [ -e "$2" ] && [ -p "$1" ]; then echo "install: No such file or directory" >&2; exit 1; fi
cat "$1" >"$2"`

func TestAConfiglessMachineReplacesTheKeyWithTheRustCoreutils(t *testing.T) {
	start := func(boot provisioning.BootSpec) (key, out string, err error) {
		root := t.TempDir()
		for _, dir := range []string{"/bin", "/etc/munge", "/etc/slurm"} {
			require.NoError(t, os.MkdirAll(root+dir, 0o700))
		}
		for _, program := range []string{"munged", "slurmd", "sinfo", "pgrep", "systemctl", "hostname"} {
			require.NoError(t, os.WriteFile(root+"/bin/"+program, []byte("#!/bin/sh\n"), 0o700))
		}
		require.NoError(t, os.WriteFile(root+"/bin/install", []byte("#!/bin/sh"+rustInstall), 0o700))
		require.NoError(t, os.WriteFile(root+"/etc/munge/munge.key", []byte("of the package"), 0o600))
		args := boot.Args[4:] // the shim comes before
		args[1] = strings.ReplaceAll(args[1], "/etc/", root+"/etc/")
		script := exec.Command("sh", args...)
		script.Env = []string{"PATH=" + root + "/bin:/usr/bin:/bin", "AGENT_NAME=cpu0", "SLURM_CONF_SERVER=head", "MUNGE_KEY=a2V5"}
		said, err := script.CombinedOutput()
		written, readErr := os.ReadFile(root + "/etc/munge/munge.key")
		require.NoError(t, readErr)
		return string(written), string(said), err
	}
	withoutRemoval := slurm.BootConfiglessPortable()
	withoutRemoval.Args[5] = strings.Replace(withoutRemoval.Args[5], "rm -f", ":", 1)
	_, out, err := start(withoutRemoval)
	require.Error(t, err)
	assert.Contains(t, out, "install: No such file")

	key, out, err := start(slurm.BootConfiglessPortable())
	require.NoError(t, err, out)
	assert.Equal(t, "key", key)
}

// A start script is part of the spec of a group, so an upgrade that changes it replaces all machines.
func TestStartScriptsStayTheSame(t *testing.T) {
	digest := func(boot provisioning.BootSpec) string {
		text, err := json.Marshal(boot)
		require.NoError(t, err)
		return fmt.Sprintf("%.6x", sha256.Sum256(text))
	}
	assert.Equal(t, "7b79aad5756d", digest(slurm.Boot()))
	assert.Equal(t, "3c62d011faa6", digest(slurm.BootConfiglessPortable()))
}
