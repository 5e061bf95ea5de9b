package config

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

const oneWorker = head + "groups: {worker: {count: 1, command: [work]}}\n"

func TestTheVersionChoosesDefaults(t *testing.T) {
	for keys, want := range map[string]struct{ requireSetup, keepMissingQuorums bool }{
		"":                                {},
		"version: 1":                      {},
		"requireSetup: true":              {requireSetup: true},
		"version: 2":                      {requireSetup: true, keepMissingQuorums: true},
		"version: 3":                      {requireSetup: true, keepMissingQuorums: true},
		"version: 2\nrequireSetup: false": {keepMissingQuorums: true},
	} {
		f := parsed(t, oneWorker+keys)
		require.Equal(t, want.requireSetup, f.RequireSetup, keys)
		require.Equal(t, want.keepMissingQuorums, f.KeepMissingQuorums, keys)
		require.Equal(t, strings.Contains(keys, "version: 3"), f.VersionNote() == "", keys)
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

func TestDefaultChanges(t *testing.T) {
	first, second := parsed(t, oneWorker), parsed(t, oneWorker+"version: 2")
	require.Equal(t, []string{
		"version changes from 1 to 2, which by itself replaces no machine.",
		"For machines that boot from now on: a machine whose user data or cloud-init fails is replaced before it gets work.",
		"Immediately: a quorum that the file lacks keeps its machines and its data.",
	}, second.DefaultChanges(first)[:3])
	require.Contains(t, first.DefaultChanges(second), "Immediately: a quorum that is removed from this file later is given back, which erases its data.")
	require.NotContains(t, fmt.Sprint(second.DefaultChanges(parsed(t, oneWorker+"requireSetup: true"))), "cloud-init")
	require.Empty(t, second.DefaultChanges(second))
	require.Empty(t, second.DefaultChanges(&File{}))
}

func TestTheFirstFileHasTheNewestVersion(t *testing.T) {
	text, err := os.ReadFile("../cli/init.yaml")
	require.NoError(t, err)
	require.Equal(t, newestVersion, parsed(t, string(text)).version)
}

func TestVersion2SupervisesEveryFixedGroup(t *testing.T) {
	localHead := strings.Replace(head, "command: {program: [rent]}", "local: {}", 1)
	group := func(version int, keys string) *Group {
		return parsed(t, fmt.Sprintf("%sversion: %d\ngroups: {g: {count: 3, command: [serve], %s}}", localHead, version, keys)).Groups[0]
	}
	first, second := group(1, "readyCommand: [ok]"), group(2, "readyCommand: [ok]")
	require.Nil(t, first.Members)
	require.Equal(t, &members.Group{ID: "g", Edition: 2, RestartUnhealthy: true, WaitForAddress: true, SkipReports: true}, second.Members)
	require.Equal(t, members.Boot(members.Commands{Command: []string{"serve"}, Health: []string{"ok"}, CheckOnce: true}), second.Spec.Boot)
	require.Equal(t, second.Spec.Boot.Args, first.OtherBootArgs)
	require.Equal(t, first.Spec.Boot.Args, second.OtherBootArgs)

	for _, keys := range []string{"secretFiles: {TOKEN: token}", "needs: [g]"} {
		g := group(2, "readyCommand: [ok], "+keys)
		require.Equal(t, second.Spec, g.Spec, keys)
		require.Nil(t, g.OtherBootArgs, "only a supervised machine gets %s", keys)
	}
	for _, keys := range []string{"healthCommand: [ok]", "membership: gang", "membership: quorum, healthCommand: [ok]"} {
		first, second := group(1, keys), group(2, keys)
		require.Equal(t, first.Spec, second.Spec, keys)
		require.False(t, first.Members.WaitForAddress || first.Members.SkipReports || first.Members.RestartUnhealthy, keys)
		require.Equal(t, second.Membership() == "", second.Members.RestartUnhealthy, keys)
	}
	require.Equal(t, "mine", group(1, "needs: [g], env: {SWACTOR_HOST: mine}").Spec.Boot.Env["SWACTOR_HOST"])
}

func TestNoMachineWaitsForAnAddressThatMayNeverCome(t *testing.T) {
	f := parsed(t, oneWorker+"version: 2")
	require.EqualValues(t, "command", f.Providers["here"].Kind)
	require.False(t, f.Groups[0].Members.WaitForAddress)
}
