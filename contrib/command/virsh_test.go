//go:build unix

package commandprovisioning_test

import (
	"bufio"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/command/commandtest"
	"github.com/swactor/provisioning/fakebackend"
)

// startLibvirtd returns the URI of a libvirtd that has only libvirt's test driver.
func startLibvirtd(t *testing.T) string {
	const install = "install Debian's libvirt-daemon, libvirt-clients and jq"
	dir := t.TempDir()
	conf := "unix_sock_dir = \"" + dir + "\"\nauth_unix_rw = \"none\"\nauth_unix_ro = \"none\"\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "conf"), []byte(conf), 0o600))
	daemon := exec.CommandContext(t.Context(), "/usr/sbin/libvirtd", "-f", filepath.Join(dir, "conf"), "-p", filepath.Join(dir, "pid"))
	daemon.Env = append(os.Environ(), "LIBVIRT_DRIVER_DIR="+dir) // no other drivers
	require.NoError(t, daemon.Start(), install)
	t.Cleanup(func() { daemon.Wait() }) // it was killed
	socket := filepath.Join(dir, "libvirt-sock")
	require.Eventually(t, func() bool {
		conn, err := net.Dial("unix", socket)
		return err == nil && conn.Close() == nil
	}, time.Minute, 20*time.Millisecond)

	// The test driver forgets its domains when the last connection ends.
	uri := "test+unix:///default?socket=" + socket
	holder := exec.CommandContext(t.Context(), "virsh", "-c", uri, "hostname; event --all --loop")
	out, err := holder.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, holder.Start(), install)
	t.Cleanup(func() { holder.Wait() })
	_, err = bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err)
	return uri
}

// Both the tool and the server are libvirt's own.
func TestVirsh(t *testing.T) {
	t.Parallel()
	uri := startLibvirtd(t)
	virsh := func(args ...string) (string, error) {
		out, err := exec.Command("virsh", append([]string{"-q", "-c", uri}, args...)...).Output()
		return string(out), err
	}
	config := commandprovisioning.Config{
		Command: []string{"scripts/virsh.sh"}, Env: []string{"LIBVIRT_DEFAULT_URI=" + uri}, Reads: []string{"image"},
		Secret: secret, Settle: time.Second, ListGap: 50 * time.Millisecond,
	}
	t.Run("program", func(t *testing.T) {
		commandtest.CheckProgram(t, commandtest.Program{Config: config, Group: group, Tool: "virsh"})
	})
	t.Run("check", func(t *testing.T) {
		commandtest.Check(t, config, group, fakebackend.Name, func(*testing.T) commandtest.Subject {
			return commandtest.Subject{
				Live: func(key provisioning.ExternalKey) (int, error) {
					names, err := virsh("list", "--all", "--name")
					return strings.Count(names, key.Token()), err
				},
				Kill: func(key provisioning.ExternalKey) error {
					_, err := virsh("suspend", key.Name(63))
					return err
				},
				Unlist: func(key provisioning.ExternalKey) error {
					_, err := virsh("desc", key.Name(63), "--title", "edited")
					return err
				},
			}
		})
	})
	left, err := virsh("list", "--all", "--name")
	require.NoError(t, err)
	require.Equal(t, []string{"test"}, strings.Fields(left), "only the driver's own domain is left")
}
