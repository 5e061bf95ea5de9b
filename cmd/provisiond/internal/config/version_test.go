package config

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

const oneWorker = head + "groups: {worker: {count: 1, command: [work]}}\n"

func TestEachVersionMeansTheSame(t *testing.T) {
	want := parsed(t, oneWorker)
	require.True(t, want.RequireSetup)
	require.False(t, parsed(t, oneWorker+"requireSetup: false").RequireSetup)
	require.Empty(t, want.Warnings())
	for version, warnings := range map[int]string{
		1: "[p.yaml:5: version: is 1, but every file has the rules of version 3; read docs/upgrade.md, and write 3]",
		2: "[p.yaml:5: version: is 2, but every file has the rules of version 3; read docs/upgrade.md, and write 3]",
		3: "[]",
	} {
		f := parsed(t, fmt.Sprint(oneWorker, "version: ", version))
		require.Equal(t, want.Groups, f.Groups)
		require.True(t, f.RequireSetup)
		require.Equal(t, warnings, fmt.Sprint(f.Warnings()))
	}
}

func TestALaterVersionIsTheOnlyFault(t *testing.T) {
	var manyKeys strings.Builder
	for i := range 2 * maxDecodeFaults {
		fmt.Fprintf(&manyKeys, "future%d: true\n", i)
	}
	for _, text := range []string{
		"version: 4\n" + oneWorker,
		"version: 4\nfuture: true\ngroups: [worker]\n",
		manyKeys.String() + "version: 4\n",
	} {
		_, err := Parse([]byte(text), "p.yaml")
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig)
		require.Regexp(t, `^p.yaml:\d+: version: is 4, and this release knows the versions up to 3; upgrade provisiond$`, err.Error())
	}
}

func TestABadVersionIsNoReasonToUpgrade(t *testing.T) {
	for _, value := range []string{"0", "-1", "1.5", "3.8", `"2"`, "v2", "02", "true", "[2]", ""} {
		_, err := Parse([]byte(oneWorker+"version: "+value), "p.yaml")
		require.ErrorIs(t, err, provisioning.ErrInvalidConfig, value)
		require.EqualError(t, err, "p.yaml:5: version: is not a version of this file; write 3, without quotes or a point", value)
	}
}

func TestTheFirstFileHasTheNewestVersion(t *testing.T) {
	text, err := os.ReadFile("../cli/init.yaml")
	require.NoError(t, err)
	require.Equal(t, newestVersion, parsed(t, string(text)).version)
}

func TestNoMachineWaitsForAnAddressThatMayNeverCome(t *testing.T) {
	f := parsed(t, oneWorker)
	require.EqualValues(t, "command", f.Providers["here"].Kind)
	require.False(t, f.Groups[0].Members.WaitForAddress)
}
