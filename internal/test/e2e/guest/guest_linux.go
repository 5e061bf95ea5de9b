// Package guest boots Debian 12 with cloud-init, systemd and OpenSSH for tests. A machine
// is a container of systemd-nspawn with 64 MB of free disk space. It reads only the NoCloud
// datasource, and reaches only the test and the other machines.
//
// The tests need root and the Debian packages in the file packages.
package guest

import (
	"bytes"
	_ "embed"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

var (
	//go:embed host.sh
	hostScript string
	//go:embed boot.sh
	bootScript string
)

const network = "192.168.200."

// Host is the address at which machines reach the listeners of a test.
const Host = network + "1"

// Main runs the tests in a network of their own. Call it from TestMain. $GUEST_TREE is the
// directory that debian.sh prints.
func Main(m *testing.M) {
	switch {
	case os.Getenv("GUEST_TREE") == "":
		log.Fatal("GUEST_TREE is not set: run make e2e ONLY=guest")
	case os.Getenv("GUEST_CGROUP") == "":
		log.Fatal(syscall.Exec("/bin/sh", append([]string{"sh", "-c", hostScript, "host"}, os.Args...), append(os.Environ(), "GUEST_HOST="+Host)))
	}
	os.Exit(m.Run())
}

// Machine is a machine that was booted. It is destroyed when its test ends.
type Machine struct {
	Address string

	t       *testing.T
	name    string
	cgroup  string
	process *exec.Cmd
	console bytes.Buffer
	destroy sync.Once
}

var booted atomic.Int32

// Boot starts a machine with user data for cloud-init. It does not wait for the boot, and
// may be called from any goroutine.
func Boot(t *testing.T, userData string) (*Machine, error) { return boot(t, "user-data", userData, "") }

// BootWithMirror is like [Boot] for a machine that installs packages. It has 512 MB of free disk space, and
// its apt uses only the mirror, which is the URL at which the test serves a directory of mirror.sh.
func BootWithMirror(t *testing.T, userData, mirror string) (*Machine, error) {
	return boot(t, "user-data", userData, mirror)
}

// BootWithoutCloudInit is like [Boot] for an image such as Google's Debian. It has no cloud-init,
// and a unit runs the script at each boot.
func BootWithoutCloudInit(t *testing.T, script string) (*Machine, error) {
	return boot(t, "startup-script", script, "")
}

func boot(t *testing.T, kind, input, mirror string) (*Machine, error) {
	number := booted.Add(1) + 1
	m := &Machine{Address: fmt.Sprint(network, number), t: t, name: fmt.Sprint("guest", number)}
	m.cgroup = filepath.Join(os.Getenv("GUEST_CGROUP"), m.name)
	if err := os.Mkdir(m.cgroup, 0o755); err != nil {
		return nil, err
	}
	cgroup, err := os.Open(m.cgroup)
	if err != nil {
		return nil, err
	}
	defer cgroup.Close()
	m.process = exec.Command("unshare", "--cgroup", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-c", bootScript, "boot", m.name, m.Address, kind, mirror)
	m.process.Stdin, m.process.Stdout, m.process.Stderr = strings.NewReader(input), &m.console, &m.console
	m.process.SysProcAttr = &syscall.SysProcAttr{UseCgroupFD: true, CgroupFD: int(cgroup.Fd())}
	if err := m.process.Start(); err != nil {
		return nil, err
	}
	t.Cleanup(func() {
		if m.Destroy(); t.Failed() {
			console := m.console.Bytes()
			t.Logf("the console of %s ends with:\n%s", m.Address, console[max(0, len(console)-1000):])
		}
	})
	return m, nil
}

// Destroy kills the machine and waits for its end.
func (m *Machine) Destroy() {
	m.destroy.Do(func() {
		assert.NoError(m.t, os.WriteFile(m.cgroup+"/cgroup.kill", []byte("1"), 0))
		m.process.Wait() // it was killed
	})
}

// Run runs a script as root, without SSH, and returns its output. It fails while systemd
// does not run.
func (m *Machine) Run(script string) (string, error) {
	// A shell forks the script. nsenter would stop when a reboot stops its child, and nothing
	// in the machine can continue it.
	out, err := exec.Command("sh", "-c", `
		systemd=$(cat "$0"/*/payload/init.scope/cgroup.procs | sort -n | head -n 1)
		exec nsenter --target "${systemd:?}" --all --root --wd --no-fork env -i PATH=/usr/sbin:/usr/bin sh -c 'sh -ec "$0"; exit' "$1"`, m.cgroup, script).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// Hang freezes all processes of the machine.
func (m *Machine) Hang() {
	require.NoError(m.t, os.WriteFile(m.cgroup+"/cgroup.freeze", []byte("1"), 0))
}

// Cut drops all packets from and to the machine until mend is called.
func (m *Machine) Cut() (mend func()) {
	link := func(change ...string) {
		out, err := exec.Command("ip", append([]string{"link", "set", "vb-" + m.name}, change...)...).CombinedOutput()
		require.NoError(m.t, err, "%s", out)
	}
	link("nomaster")
	return func() { link("master", "guests") }
}
