//go:build linux

package sshboot

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

func TestStartCommandsAsPeopleTypeThem(t *testing.T) {
	const command = `sh -c 'echo "joined $1$V"; exec sleep 60' agent`
	const odd = "it's \"$(echo x)\" `y` ;&|*<> é"
	for name, typed := range map[string]string{
		"plain":            command,
		"a block of YAML":  command + "\n",
		"cd first":         "cd / && " + command,
		"a variable first": "W='a b' " + command,
		"exec first":       "exec " + command,
		"redirected":       command + " 2>&1",
		"continued":        "env \\\n  " + command,
		"a script":         "#!/bin/sh\n# it's short\nset -e\nmkdir x; cd x\n" + command + "\n\n",
		"a here document":  "cat >conf <<END\nit's\nEND\n" + command,
		"only Args":        "",
		"a helper":         "sleep 60 & " + command,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cloud, key := newCloud(t), keyOf(t)
			b := cloud.open(Config{})
			boot := provisioning.BootSpec{StartSwactorCommand: typed, Args: []string{odd}, Env: map[string]string{"V": odd}}
			if typed == "" {
				boot.Args = []string{"sh", "-c", `echo "joined $1$V"; exec sleep 60`, "agent", odd}
			}
			require.Empty(t, b.ValidateGroup(provisioning.NodeGroupSpec{Boot: boot}))
			_, err := b.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key})
			require.NoError(t, err)
			seen := make(chan provisioning.Observation, 1000)
			start(t, b, provisioning.StartBootstrapRequest{Key: key, Endpoint: *cloud.find(key).endpoint(),
				Spec: provisioning.LogicalNodeSpec{Boot: boot}, Sink: provisioning.BootstrapSink{Deliver: func(o provisioning.Observation) { seen <- o }}})
			require.EqualValues(t, odd+odd, await(t, seen, provisioning.SwactorJoined).Swactor)
		})
	}
}

func TestBootSpecsThatCannotWork(t *testing.T) {
	b := newCloud(t).open(Config{})
	refuses := func(field string, boot provisioning.BootSpec) {
		faults := b.ValidateGroup(provisioning.NodeGroupSpec{Boot: boot})
		require.Len(t, faults, 1, "%q", boot.StartSwactorCommand)
		require.Equal(t, field, faults[0].Field)
	}
	for _, typed := range []string{"", " \n", "# to do", "nohup agent >log 2>&1 &\n", "agent 'x", "cd x &&", "agent \\\n"} {
		refuses("boot.startSwactorCommand", provisioning.BootSpec{StartSwactorCommand: typed})
	}
	for _, typed := range []string{"agent # it's new", "agent;", "while agent; do :; done", "(cd x; agent)", "agent <<END\nx\nEND"} {
		require.Empty(t, b.ValidateGroup(provisioning.NodeGroupSpec{Boot: provisioning.BootSpec{StartSwactorCommand: typed}}), typed)
		refuses("boot.startSwactorCommand", provisioning.BootSpec{StartSwactorCommand: typed, Args: []string{"-v"}})
	}
	large := strings.Repeat("x", 140_000)
	refuses("boot.env", provisioning.BootSpec{StartSwactorCommand: "agent", Env: map[string]string{"CA": large}})
	refuses("boot.args", provisioning.BootSpec{StartSwactorCommand: "agent", Args: []string{large}})
	refuses("boot.env", provisioning.BootSpec{StartSwactorCommand: "agent", Args: slices.Repeat([]string{large[:100_000]}, 30)})
}
