package sshboot_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// plain reads only the image of a shape.
type plain struct{ sshboot.Provider }

func (plain) ValidateGroup(group provisioning.NodeGroupSpec) []provisioning.ShapeFault {
	var faults sshboot.Faults
	faults.Check(sshboot.LabelLength(group) > 255, "groupId", "is too long")
	faults.Unsupported(group.Shape, "is not supported", "image")
	return faults
}

func TestValidateGroup(t *testing.T) {
	backend, err := sshboot.New(plain{}, sshboot.Config{Secret: make(sshboot.Secret, 32)})
	require.NoError(t, err)
	t.Cleanup(backend.Close)
	group := provisioning.NodeGroupSpec{GroupID: "vm", Count: 1, Boot: provisioning.BootSpec{StartSwactorCommand: "agent"},
		Shape: provisioning.NodeShape{Image: "debian", ProviderLabels: map[string]string{}}}
	providertest.Refuses(t, backend, group, map[string]any{
		"groupId": strings.Repeat("g", 220), "boot.env": map[string]string{"a-b": "c"}, "boot": provisioning.BootSpec{StartSwactorCommand: "agent", Args: []string{"\x00"}},
		"boot.mounts": make([]provisioning.Mount, 1), "boot.stdoutSources": make([]string, 6),
	}, "instanceType", "region", "interruptible", "maxPricePerHour", "diskGB", "gpuName", "minGPURAMMB", "minDownMbps", "minUpMbps", "minReliability",
		"requireVerified", "providerLabels")
}

func TestWarningsAreLoggedOnce(t *testing.T) {
	var log strings.Builder
	warnings := sshboot.Warnings{Logger: slog.New(slog.NewTextHandler(&log, nil))}
	var ignored sshboot.Faults
	ignored.Unsupported(provisioning.NodeShape{Image: "debian", DiskGB: 1}, "is ignored", "image")
	for _, group := range []provisioning.NodeGroupID{"a", "b", "a"} {
		warnings.Log(group, ignored)
	}
	require.Equal(t, 2, strings.Count(log.String(), "\n"))
	require.Contains(t, log.String(), `level=WARN msg="shape.diskGB is ignored" group=b`)
}
