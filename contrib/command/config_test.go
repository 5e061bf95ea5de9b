//go:build unix

package commandprovisioning_test

import (
	"context"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/phonehome"
)

func TestBadConfig(t *testing.T) {
	for message, change := range map[string]func(*commandprovisioning.Config){
		"a Command is required": func(c *commandprovisioning.Config) { c.Command = nil },
		"no such file":          func(c *commandprovisioning.Config) { c.Command = []string{"./missing"} },
		"permission denied":     func(c *commandprovisioning.Config) { c.Command = []string{"./go.mod"} },
		"a Secret or a Script":  func(c *commandprovisioning.Config) { c.Secret = nil },
		"negative":              func(c *commandprovisioning.Config) { c.MaxOutput = -1 },
		"NUL":                   func(c *commandprovisioning.Config) { c.Env = []string{"A=\x00"} },
		"NAME=value":            func(c *commandprovisioning.Config) { c.Env = []string{"TOKEN"} },
		`no field "type"`:       func(c *commandprovisioning.Config) { c.Reads = []string{"type"} },
		"cloud-init knows":      func(c *commandprovisioning.Config) { c.UserData = "packages: [git]" },
		`"#!/bin/sh"`:           func(c *commandprovisioning.Config) { c.Shell, c.UserData = true, "#cloud-config\n{}" },
	} {
		config := cloud("").config("")
		change(&config)
		_, err := commandprovisioning.New(config)
		require.ErrorIs(t, err, commandprovisioning.ErrConfig)
		require.ErrorContains(t, err, message)
	}
	_, err := sshboot.New(cloud("").open(t, ""), sshboot.Config{Secret: sshboot.Secret(strings.Repeat("x", 32))})
	require.ErrorContains(t, err, "another secret")
}

func TestRefuses(t *testing.T) {
	providertest.Refuses(t, cloud("").open(t, ""), group, map[string]any{"shape.image": "a\x00b"}, "instanceType", "interruptible", "maxPricePerHour", "zone")
}

const keepUserData = `[ "$1" != create ] || cat >"$CLOUD/.$MACHINE_NAME"`

// userData returns what a create has read.
func (c cloud) userData(t *testing.T, change func(*commandprovisioning.Config)) string {
	_, err := c.open(t, keepUserData, change).CreateLease(t.Context(), first)
	require.NoError(t, err)
	return c.read(t, "."+first.Key.Name(63))
}

func TestUserDataForCloudInit(t *testing.T) {
	const mine, script = "#cloud-config\npackages: [git]\n", "#!/bin/sh\necho script\n"
	want, err := secret.UserData(first.Key, mine, script)
	require.NoError(t, err)
	require.Equal(t, want, newCloud(t).userData(t, func(config *commandprovisioning.Config) {
		config.UserData, config.Script = mine, func(provisioning.CreateLeaseRequest) string { return script }
	}))
}

// One part cannot end the next or change its variables. TestAccount runs the part with the keys.
func TestUserDataForAShell(t *testing.T) {
	userData := newCloud(t).userData(t, func(config *commandprovisioning.Config) {
		config.Shell, config.Secret, config.UserData = true, nil, "#!/bin/sh\nv=1; echo first; exit 1 # without a newline"
		config.Script = func(req provisioning.CreateLeaseRequest) string {
			return "#!/bin/sh\necho " + string(req.Key.Node) + "$v\n"
		}
	})
	out, err := exec.Command("/bin/sh", "-c", userData).CombinedOutput()
	require.NoError(t, err)
	require.Equal(t, "first\nvm-0\n", string(out))
}

// A machine without an address runs its user data, reports with curl, and drains.
func TestPhoneHome(t *testing.T) {
	c := newCloud(t)
	server := httptest.NewUnstartedServer(nil)
	home := phonehome.Config{URL: "http://" + server.Listener.Addr().String(), Secret: secret, Interval: time.Second}
	provider := c.open(t, keepUserData+"\n"+on("list", `testdata/dir.sh list | sed 's/,"address":"[^"]*"//g'; exit`), func(config *commandprovisioning.Config) {
		config.Shell, config.Secret, config.Script = true, nil, home.Script
	})
	backend, err := phonehome.New(provider, home)
	require.NoError(t, err)
	server.Config.Handler = backend
	server.Start()
	defer server.Close()

	agent := provisioning.BootSpec{StartSwactorCommand: `sh -c 'trap ": >drained; exit" TERM; : >ready; while sleep 0.1; do :; done'`}
	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore, Shape: provisioning.ClusterShape{
		RunID: first.Key.Run, Groups: []provisioning.NodeGroupSpec{{GroupID: "vm", Count: 1, Boot: agent}}}})
	require.NoError(t, err)
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	defer stop()
	ended := make(chan error)
	go func() { ended <- controller.Run(ctx) }()

	require.Eventually(t, func() bool { return len(c.files()) == 1 }, time.Minute, 10*time.Millisecond)
	machine := exec.Command("/bin/sh", filepath.Join(string(c), "."+first.Key.Name(63)))
	machine.Env, machine.SysProcAttr = append(os.Environ(), "PHONEHOME="+string(c)+"/.home"), &syscall.SysProcAttr{Setpgid: true}
	require.NoError(t, machine.Start())
	defer func() { syscall.Kill(-machine.Process.Pid, syscall.SIGKILL); machine.Wait() }()

	require.NoError(t, controller.WaitConverged(ctx, 0), "%v", controller.ExplainCluster())
	stop()
	require.NoError(t, <-ended)
	require.NoError(t, controller.Teardown(t.Context()))
	require.True(t, c.has(".home/drained"))
	require.Empty(t, c.files())
}
