//go:build unix

package commandprovisioning_test

import (
	"crypto/rand"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/commandtest"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

var (
	rentFlag    = flag.Bool("rent", false, "let TestAccount rent machines with -program, which costs money")
	programFlag = flag.String("program", "", "the absolute path of your program")
	toolFlag    = flag.String("tool", "", "the command with which the program calls the cloud")
	groupFlag   = flag.String("group", "check", "the ID of the group, which is a part of each label")
	imageFlag   = flag.String("image", "", "MACHINE_IMAGE")
	typeFlag    = flag.String("type", "", "MACHINE_TYPE")
	regionFlag  = flag.String("region", "", "MACHINE_REGION")
	zoneFlag    = flag.String("zone", "", "MACHINE_ZONE")
	getFlag     = flag.Bool("get", false, "Config.Get")
	shellFlag   = flag.Bool("shell", false, "Config.Shell")
	settleFlag  = flag.Duration("settle", commandprovisioning.DefaultSettle, "Config.Settle")
	sshFlag     = flag.Bool("ssh", true, "also start an agent over SSH; turn it off for phonehome")
	userFlag    = flag.String("user", "", "the login on the machines, by default root")
)

// With -rent it checks your own program. Otherwise it runs that command for local machines
// with real SSH servers.
func TestAccount(t *testing.T) {
	if !*rentFlag {
		t.Parallel()
		dir := t.TempDir()
		program, err := filepath.Abs("testdata/sshd.sh")
		require.NoError(t, err)
		cmd := exec.Command(os.Args[0], "-test.run=^TestAccount$", "-test.v", "-test.timeout=0", "-rent", "-program", program, "-shell", "-settle=1s")
		cmd.Env = append(os.Environ(), "CLOUD="+dir)
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "this test needs root and OpenSSH:\n%s", out)
		require.Contains(t, string(out), "No machine is left.")
		require.Empty(t, cloud(dir).files())
		return
	}
	_, limited := t.Deadline()
	require.True(t, testing.Verbose() && !limited, "pass -v to see what is rented, and -timeout 0 so that nothing cuts off the cleanup")
	require.True(t, filepath.IsAbs(*programFlag), "pass -program with an absolute path, because a test runs in the directory of its package")
	config := commandprovisioning.Config{
		Command: []string{*programFlag}, Reads: []string{"image", "instanceType", "region", "zone"},
		Get: *getFlag, Shell: *shellFlag, Settle: *settleFlag,
	}
	if *sshFlag {
		config.Secret = sshboot.Secret(rand.Text() + rand.Text())
	} else {
		config.Script = func(provisioning.CreateLeaseRequest) string { return "#!/bin/sh\ntrue\n" }
	}
	group := provisioning.NodeGroupSpec{
		GroupID: provisioning.NodeGroupID(*groupFlag), Boot: provisioning.BootSpec{SSHUser: *userFlag},
		Shape: provisioning.NodeShape{Image: *imageFlag, InstanceType: *typeFlag, Region: *regionFlag, Zone: *zoneFlag},
	}
	commandtest.CheckProgram(t, commandtest.Program{Config: config, Group: group, Tool: *toolFlag})
	if t.Failed() {
		return
	}
	if !*sshFlag {
		t.Log("The program keeps the rules. Without SSH, nothing has shown whether the user data arrives. " +
			"If your machines do not report, pass stdin of create to the cloud, and use an image with cloud-init or set Config.Shell.")
		return
	}
	t.Log("The program keeps the rules. Three more machines show whether the user data arrives. " +
		"If the login fails, pass stdin of create to the cloud, and use an image with cloud-init or pass -shell.")
	provider, err := commandprovisioning.New(config)
	require.NoError(t, err)
	providertest.CheckAccount(t, providertest.Account{Provider: provider, Secret: config.Secret, Group: group, Settle: max(config.Settle, time.Second)})
}
