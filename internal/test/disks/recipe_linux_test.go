// Package disks runs the scripts of docs/disks.md on loop devices. A file plays the part of a volume, and a
// directory that of a machine. The tests use only devices that they have set up on their own files.
package disks

import (
	"bytes"
	"errors"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// TestMain moves the tests into a mount namespace of their own. Other tests create namespaces at the same time, and each of
// those would get a copy of a mounted disk. That copy would keep the loop device attached after its machine is destroyed.
func TestMain(m *testing.M) {
	const marker = "DISKS_HAVE_A_NAMESPACE"
	// Whoever may not create a namespace may not mount a disk either, and the tests then skip themselves.
	if probe := exec.Command("unshare", "--mount", "true"); os.Getenv(marker) == "" && probe.Run() == nil {
		log.Fatal(syscall.Exec(probe.Path, append([]string{"unshare", "--mount"}, os.Args...), append(os.Environ(), marker+"=1")))
	}
	m.Run()
}

func TestASuccessorHasTheDataOfItsSlot(t *testing.T) {
	c := newCloud(t, "lab-db-0", "lab-db-1")
	for _, slot := range []string{"db-0", "db-1"} {
		first := c.rent(slot)
		first.mustMountDisk()
		first.write("written in " + slot)
		first.mustMountDisk() // The command runs the script again.
		first.destroy()
	}
	for _, slot := range []string{"db-0", "db-1"} {
		successor := c.rent(slot)
		successor.mustMountDisk()
		require.Equal(t, "written in "+slot, successor.read())
	}
}

func TestTheDiskIsMountedAgainAfterAReboot(t *testing.T) {
	m := newCloud(t, "lab-db-0").rent("db-0")
	m.mustMountDisk()
	m.write("before the reboot")
	m.unmount()
	m.mustMountDisk()
	require.Equal(t, "before the reboot", m.read())
}

// A cloud does not unmount the disk of a machine that it destroys. A copy of a mounted volume is in the same state.
func TestASuccessorMountsADiskThatWasNotUnmounted(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	first := c.rent("db-0")
	first.mustMountDisk()
	first.write("a checkpoint")
	mustRun(t, "sync", "-f", first.dataDir())
	atPowerCut := c.contents("lab-db-0")
	first.destroy()
	require.NoError(t, os.WriteFile(c.volume("lab-db-0"), atPowerCut, 0o600))
	require.Contains(t, mustRun(t, "dumpe2fs", "-h", c.volume("lab-db-0")), "needs_recovery")

	successor := c.rent("db-0")
	successor.mustMountDisk()
	require.Equal(t, "a checkpoint", successor.read())
}

func TestASecondMachineOfASlotWaitsForTheFirst(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	first, second := c.rent("db-0"), c.rent("db-0")
	first.mustMountDisk()

	// The script has to ask again after its sleep, in which the first machine writes once more and is destroyed.
	second.replaceSleep("cd '" + first.dir + `' && echo last >data/value && umount data && losetup --detach "$(cat device)" && rm device`)
	out, err := second.mountDisk()
	require.NoError(t, err, out)
	require.Contains(t, out, "waiting for the disk lab-db-0")
	require.Equal(t, "last\n", second.read())
}

func TestASurgeNodeGetsNoDisk(t *testing.T) {
	surge := newCloud(t, "lab-db-0").rent("db-1")
	out, err := surge.mountDisk()
	require.Error(t, err)
	require.Contains(t, out, "waiting for the disk lab-db-1")
	require.NoDirExists(t, surge.dataDir())
}

func TestTheDiskOfAnotherSlotIsRefused(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	require.NoError(t, os.Rename(c.volume("lab-db-0"), c.volume("lab-db-1")))
	m := c.rent("db-1")
	for range 2 { // The second run finds the disk mounted.
		out, err := m.mountDisk()
		require.Error(t, err)
		require.Contains(t, out, "is not lab-db-1")
	}
}

func TestADiskThatCannotBeReadIsLeftAlone(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	before := c.contents("lab-db-0")

	// With this offset, the device does not show the file system, but writes to it would still destroy that.
	m := c.rent("db-0")
	device := mustRun(t, "losetup", "--find", "--show", "--offset", "4096", c.volume("lab-db-0"))
	require.NoError(t, os.WriteFile(filepath.Join(m.dir, "device"), []byte(device), 0o600))
	require.Error(t, exec.Command("blkid", "-p", device).Run(), "the disk should look empty")

	out, err := m.mountDisk()
	require.Error(t, err)
	require.Contains(t, out, "mount:")
	m.destroy()
	require.True(t, bytes.Equal(before, c.contents("lab-db-0")), "the disk has changed")
}

func TestADiskIsNotFormattedTwice(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	before := c.contents("lab-db-0")
	out, err := c.format("lab-db-0")
	require.Error(t, err)
	require.Contains(t, out, "is not empty")
	require.True(t, bytes.Equal(before, c.contents("lab-db-0")), "the disk has changed")
}

func TestADiskWithTwoSignaturesIsNotFormatted(t *testing.T) {
	c := newCloud(t, "lab-db-0")
	before := c.contents("lab-db-0")
	copy(before[65600:], "_BHRfS_M") // that of btrfs
	require.NoError(t, os.WriteFile(c.volume("lab-db-0"), before, 0o600))
	require.EqualError(t, exec.Command("blkid", "-p", c.volume("lab-db-0")).Run(), "exit status 8")

	out, err := c.format("lab-db-0")
	require.Error(t, err)
	require.Contains(t, out, "is not empty")
	require.True(t, bytes.Equal(before, c.contents("lab-db-0")), "the disk has changed")
}

// A directory stands for the disk: it can be opened but not read, and blkid takes it for empty.
func TestADiskThatCannotBeReadIsNotFormatted(t *testing.T) {
	c, bin := newCloud(t), t.TempDir()
	require.EqualError(t, exec.Command("blkid", "-p", c.dir).Run(), "exit status 2")
	require.NoError(t, os.WriteFile(filepath.Join(bin, "mkfs.ext4"), []byte("#!/bin/sh\necho formatting\nexit 1\n"), 0o700))

	out, err := exec.Command("env", "PATH="+bin+":"+os.Getenv("PATH"), "sh", filepath.Join(c.dir, "format-disk.sh"), c.dir, "lab-db-0").CombinedOutput()
	require.Error(t, err)
	require.NotContains(t, string(out), "formatting")
}

// cloud is a directory with a file for each volume, and with the scripts that its machines run.
type cloud struct {
	t   *testing.T
	dir string
}

// attachDisk is the script that the page leaves to the reader. The file "device" of a machine names the loop
// device that is attached to it.
const attachDisk = `set -eu
volume=$SWACTOR_FILES/$1.img
if [ ! -s "$MACHINE/device" ]; then
	[ -e "$volume" ] && [ -z "$(losetup --associated "$volume")" ] || exit 1
	losetup --find --show "$volume" >"$MACHINE/device"
fi
cat "$MACHINE/device"
`

// scriptInPage matches a script of the page. Its groups are the text and the name.
var scriptInPage = regexp.MustCompile("(?s)```sh\n(#!/bin/sh\n# Usage: (\\S+) .*?)```")

// newCloud returns a cloud whose volumes have been prepared as the page says.
func newCloud(t *testing.T, volumes ...string) *cloud {
	verify.Slow(t)
	skipWithoutLoopDevices(t)
	c := &cloud{t, t.TempDir()}

	page, err := os.ReadFile("../../../docs/disks.md")
	require.NoError(t, err)
	scripts := scriptInPage.FindAllSubmatch(page, -1)
	require.Len(t, scripts, 2)
	for _, script := range scripts {
		require.NoError(t, os.WriteFile(filepath.Join(c.dir, string(script[2])), script[1], 0o600))
	}
	require.NoError(t, os.WriteFile(filepath.Join(c.dir, "attach-disk.sh"), []byte(attachDisk), 0o600))

	for _, name := range volumes {
		mustRun(t, "truncate", "--size=8M", c.volume(name))
		out, err := c.format(name)
		require.NoError(t, err, out)
	}
	return c
}

// skipWithoutLoopDevices tries a device and a mount, because root in a container may be allowed neither.
func skipWithoutLoopDevices(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("loop devices need root")
	}
	probe := exec.Command("sh", "-ec", "truncate --size=8M file; mkfs.ext4 -q file; mkdir dir; mount -o loop file dir; umount dir")
	probe.Dir = t.TempDir()
	if out, err := probe.CombinedOutput(); err != nil {
		t.Skipf("cannot mount ext4 on a loop device here: %v\n%s", err, out)
	}
}

func (c *cloud) volume(name string) string { return filepath.Join(c.dir, name+".img") }

func (c *cloud) contents(name string) []byte {
	data, err := os.ReadFile(c.volume(name))
	require.NoError(c.t, err)
	return data
}

func (c *cloud) format(name string) (output string, err error) {
	device := mustRun(c.t, "losetup", "--find", "--show", c.volume(name))
	defer mustRun(c.t, "losetup", "--detach", device)
	out, err := exec.Command("sh", filepath.Join(c.dir, "format-disk.sh"), device, name).CombinedOutput()
	return string(out), err
}

// machine is a directory with the mount point "data", and with its own version of sleep.
type machine struct {
	t     *testing.T
	files string // the directory of the cloud
	dir   string
	slot  string
}

// rent returns a new machine for a slot of the run "lab". Its sleep fails, so a script that begins to wait ends.
func (c *cloud) rent(slot string) *machine {
	m := &machine{t: c.t, files: c.dir, dir: c.t.TempDir(), slot: slot}
	m.replaceSleep("exit 1")
	c.t.Cleanup(m.destroy)
	return m
}

func (m *machine) replaceSleep(script string) {
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dir, "sleep"), []byte("#!/bin/sh\n"+script+"\n"), 0o700))
}

func (m *machine) dataDir() string { return filepath.Join(m.dir, "data") }

func (m *machine) mountDisk() (output string, err error) {
	cmd := exec.Command("sh", filepath.Join(m.files, "mount-disk.sh"), m.dataDir())
	cmd.Env = []string{"PATH=" + m.dir + ":" + os.Getenv("PATH"), "MACHINE=" + m.dir,
		"SWACTOR_RUN=lab", "SWACTOR_NODE=" + m.slot, "SWACTOR_FILES=" + m.files}
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (m *machine) mustMountDisk() {
	m.t.Helper()
	out, err := m.mountDisk()
	require.NoError(m.t, err, out)
	require.True(m.t, m.isMounted())
}

func (m *machine) isMounted() bool { return exec.Command("mountpoint", "-q", m.dataDir()).Run() == nil }

func (m *machine) write(value string) {
	require.NoError(m.t, os.WriteFile(filepath.Join(m.dataDir(), "value"), []byte(value), 0o600))
}

func (m *machine) read() string {
	value, err := os.ReadFile(filepath.Join(m.dataDir(), "value"))
	require.NoError(m.t, err)
	return string(value)
}

func (m *machine) unmount() { mustRun(m.t, "umount", m.dataDir()) }

// destroy releases the machine's disk. It may be called again.
func (m *machine) destroy() {
	if m.isMounted() {
		m.unmount()
	}
	record := filepath.Join(m.dir, "device")
	device, err := os.ReadFile(record)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	require.NoError(m.t, err)
	require.NoError(m.t, os.Remove(record))
	mustRun(m.t, "losetup", "--detach", strings.TrimSpace(string(device)))
}

// mustRun runs a program, and returns its standard output without the final newline.
func mustRun(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(program, args...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, "%s: %s", cmd, &stderr)
	return strings.TrimSpace(string(out))
}
