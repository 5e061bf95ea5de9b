package qemu

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/libvirt"
	"github.com/swactor/provisioning/contrib/libvirt/internal/wire"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// findDebian sets $GUEST_TREE if TestDebian will run. The build needs a network.
func findDebian() error {
	flag.Parse()
	pattern, _, _ := strings.Cut(flag.Lookup("test.run").Value.String(), "/")
	if wanted, err := regexp.MatchString(pattern, "TestDebian"); !wanted || testing.Short() {
		return err
	}
	build := exec.Command("../../../../internal/test/e2e/guest/debian.sh")
	build.Stderr = os.Stderr
	tree, err := build.Output()
	if err != nil {
		return err
	}
	return os.Setenv("GUEST_TREE", strings.TrimSpace(string(tree)))
}

// pooled is a provider with a new storage pool.
type pooled struct {
	*libvirtprovisioning.Provider
	wire  *wire.Wire
	live  *libvirt.Libvirt
	pool  libvirt.StoragePool
	group provisioning.NodeGroupSpec
}

// newPooled runs a command that makes the image, whose path is its last argument.
func newPooled(t *testing.T, config libvirtprovisioning.Config, command string, args ...string) *pooled {
	p, dir := &pooled{wire: newWire(), live: libvirt.NewWithDialer(newWire()), group: shape("", 1).Groups[0]}, t.TempDir()
	p.group.Shape.Image = dir + "/image.qcow2"
	out, err := exec.Command(command, append(args, p.group.Shape.Image)...).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.NoError(t, p.live.ConnectToURI(libvirt.QEMUSystem))
	config.Pool = strings.ReplaceAll(t.Name(), "/", "-")
	p.pool, err = p.live.StoragePoolCreateXML(fmt.Sprintf("<pool type='dir'><name>%s</name><target><path>%s</path></target></pool>", config.Pool, dir), 0)
	require.NoError(t, err)
	config.Secret, config.Settle = secret, settle
	config.Connect = func() (*libvirt.Libvirt, error) {
		conn := libvirt.NewWithDialer(p.wire)
		return conn, conn.ConnectToURI(libvirt.QEMUSystem)
	}
	config.Template = strings.NewReplacer("type='kvm'", "type='qemu'", "<cpu mode='host-passthrough'/>", "",
		"<serial type='pty'/>", "<panic/><serial type='file'><source path='"+guest+"/{{.Name}}.log'/></serial>").Replace(libvirtprovisioning.DefaultTemplate)
	p.Provider, err = libvirtprovisioning.New(config)
	require.NoError(t, err)
	t.Cleanup(func() {
		require.NoError(t, p.Close())
		require.NoError(t, p.live.Disconnect())
		require.Equal(t, []string{p.group.Shape.Image}, p.files(t, "*"), "nothing is left")
	})
	return p
}

func (p *pooled) files(t *testing.T, pattern string) []string {
	files, err := filepath.Glob(filepath.Join(filepath.Dir(p.group.Shape.Image), pattern))
	require.NoError(t, err)
	return files
}

// Neither a lost answer nor a crash of the host leaves a file in the pool.
func TestPoolStaysClean(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	key := provisioning.ExternalKey{Run: "pool", Node: "vm-0", Attempt: 1}
	req := provisioning.CreateLeaseRequest{Key: key, Spec: provisioning.LogicalNodeSpec{Shape: p.group.Shape}}
	p.wire.Lose(key, provisioning.CreateLease)
	_, err := p.CreateLease(t.Context(), req)
	require.Equal(t, provisioning.ClassAmbiguous, provisioning.CreateLease.Classify(err), "%v", err)
	require.Eventually(t, func() bool { _, err = p.CreateLease(t.Context(), req); return err == nil }, time.Minute, 100*time.Millisecond)
	require.Empty(t, p.files(t, "*.seed"))
	log, err := os.ReadFile("/var/log/libvirt/qemu/" + key.Name(63) + ".log")
	require.NoError(t, err)
	require.NotContains(t, string(log), "credential", "the host key is not on the command line")

	overlays := p.files(t, "*TRANSIENT*")
	require.Len(t, overlays, 1)
	domain, err := p.live.DomainLookupByName(key.Name(63))
	require.NoError(t, err)
	require.NoError(t, p.live.DomainDestroy(domain))
	require.NoError(t, os.WriteFile(overlays[0], nil, 0o600)) // as after a crash
	require.NoError(t, p.live.StoragePoolRefresh(p.pool, 0))  // as in a boot
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: key}))
}

func TestMistakes(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	image, cpus, memory := p.group, p.group, p.group
	image.Shape.Image += "2"
	providertest.Mistake(t, p, image, "No such file", provisioning.InvalidSpec)
	cpus.Shape.InstanceType = "4096x96"
	providertest.Mistake(t, p, cpus, "CPUs", provisioning.InvalidSpec)
	memory.Shape.InstanceType = "1x1000000000000" // more than any address space
	providertest.Mistake(t, p, memory, "Cannot allocate memory", provisioning.OutOfCapacity)
	require.NoError(t, p.live.StoragePoolDestroy(p.pool))
	providertest.Mistake(t, p, p.group, "pool not found", provisioning.NoCause)
}

// One machine with cloud-init goes through all steps, because a boot takes a minute.
func TestDebian(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short; make e2e ONLY=providers runs it")
	}
	const patience = 10 * time.Minute
	p := newPooled(t, libvirtprovisioning.Config{
		UserData: "#cloud-config\nssh_authorized_keys: []\nruncmd: ['echo joined $(hostname) >/opt/line']",
		Script: func(provisioning.CreateLeaseRequest) string {
			return "#!/bin/sh\necho 'cat /opt/line; echo >>starts; sync; exec sleep 86400' >/opt/agent"
		},
	}, "testdata/image.sh", os.Getenv("GUEST_TREE"))
	p.group.Shape.InstanceType, p.group.Boot = "1x512", provisioning.BootSpec{SSHUser: "debian", StartSwactorCommand: "sh /opt/agent"}
	slow := remote.Config{Key: secret.LoginKey(), ConnectTimeout: time.Minute, KeepAlive: time.Minute}
	backend, err := sshboot.New(p, sshboot.Config{Secret: secret, Systemd: true, SSH: slow})
	require.NoError(t, err)
	defer backend.Close()
	news := make(chan string, 100)
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: backend, Store: provisioning.NoStore, Shape: provisioning.ClusterShape{RunID: "debian", Groups: []provisioning.NodeGroupSpec{p.group}},
		OnEvent: func(e provisioning.Event) {
			if e.Kind == provisioning.EventReady || e.Kind == provisioning.EventAttemptFailed {
				news <- e.String()
			}
		},
	})
	require.NoError(t, err)
	go controller.Run(t.Context())
	go p.Watch(t.Context(), controller.Lost)
	require.Contains(t, <-news, "Ready")
	key := provisioning.ExternalKey{Run: "debian", Node: "vm-0", Attempt: 1}
	node, _ := controller.Snapshot().Node(key.Node)

	t.Run("the user data has installed the agent", func(t *testing.T) {
		require.EqualValues(t, key.Name(63), node.Record.Swactor.ID)
	})
	t.Run("the agent and the keys survive a reboot", func(t *testing.T) {
		require.NoError(t, backend.Work(t.Context(), sshboot.Attempt{Key: key}, "sleep 10; sudo reboot -f"))
		require.Eventually(t, func() bool {
			conn, err := remote.Dial(t.Context(), slow, remote.Target{
				Endpoint: *node.Record.Connection, User: "debian", HostKeys: []ssh.PublicKey{secret.HostKey(key).PublicKey()}})
			if err != nil {
				return false
			}
			defer conn.Close()
			starts, err := conn.Script(t.Context(), "wc -l <starts", nil)
			return err == nil && starts == "2"
		}, patience, 15*time.Second)
	})
	t.Run("a kernel panic ends the machine", func(t *testing.T) {
		require.NoError(t, backend.Work(t.Context(), sshboot.Attempt{Key: key}, "sleep 10; echo c | sudo tee /proc/sysrq-trigger"))
		require.Contains(t, <-news, "has ended")
	})
	t.Run("teardown", func(t *testing.T) { require.NoError(t, controller.Teardown(t.Context())) })
}
