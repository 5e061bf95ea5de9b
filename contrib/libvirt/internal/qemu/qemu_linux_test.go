// Package qemu tests package libvirtprovisioning with real machines. They run in QEMU
// without KVM.
package qemu

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/libvirt"
	"github.com/swactor/provisioning/contrib/libvirt/internal/wire"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
	"github.com/swactor/provisioning/fakebackend"
)

// guest is the directory with the image of the machines. It is empty outside of the host
// that the tests run on.
var guest = os.Getenv("GUEST")

// TestMain runs the tests on a host of their own. There the test binary also plays a
// service.
func TestMain(m *testing.M) {
	switch dir := os.Getenv("SERVICE"); {
	case guest == "":
		if err := findDebian(); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		fmt.Println(syscall.Exec("testdata/host.sh", append([]string{""}, os.Args...), os.Environ()))
		os.Exit(1)
	case dir != "":
		fmt.Println(service(dir))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// settle is much longer than a create takes, also on a busy machine.
const settle = 10 * time.Second

var secret = make(sshboot.Secret, 32)

// open returns a backend with machines in QEMU, and its provider.
func open(w *wire.Wire) (*sshboot.Backend, *libvirtprovisioning.Provider, error) {
	provider, err := libvirtprovisioning.New(libvirtprovisioning.Config{
		Connect: func() (*libvirt.Libvirt, error) {
			conn := libvirt.NewWithDialer(w)
			return conn, conn.ConnectToURI(libvirt.QEMUSystem)
		},
		Secret: secret, Settle: settle,
		Template: strings.NewReplacer(
			"type='kvm'", "type='qemu'",
			"<cpu mode='host-passthrough'/>", "",
			"<type>hvm</type>", "<type>hvm</type><kernel>"+guest+"/vmlinuz</kernel><initrd>"+guest+"/initrd</initrd>"+
				"<cmdline>console=ttyS0 quiet panic=1 mitigations=off no_timer_check</cmdline>", // the check fails on a busy host
			"<serial type='pty'/>", "<serial type='file'><source path='"+guest+"/{{.Name}}.log'/></serial>",
		).Replace(libvirtprovisioning.DefaultTemplate),
	})
	if err != nil {
		return nil, nil, err
	}
	backend, err := sshboot.New(provider, sshboot.Config{Secret: secret})
	return backend, provider, err
}

func newWire() *wire.Wire { return &wire.Wire{Socket: "/run/libvirt/libvirt-sock"} }

// fleet is a service with machines.
type fleet struct {
	*provisioning.Controller
	backend  *sshboot.Backend
	provider *libvirtprovisioning.Provider
}

// newFleet returns a fleet. Only notices of libvirt tell it that a machine is dead.
func newFleet(config provisioning.ControllerConfig) (*fleet, error) {
	backend, provider, err := open(newWire())
	if err != nil {
		return nil, err
	}
	config.Backend, config.InventoryInterval = backend, -1
	controller, err := provisioning.NewController(config)
	return &fleet{controller, backend, provider}, err
}

// run runs the controller and the watch of a fleet until ctx is done.
func (f *fleet) run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	watched := make(chan error, 1)
	go func() {
		watched <- f.provider.Watch(ctx, f.Lost)
		stop()
	}()
	err := f.Run(ctx)
	stop()
	if watched := <-watched; !errors.Is(watched, context.Canceled) {
		return errors.Join(err, watched)
	}
	return err
}

// machines returns the names of the domains of a run, in the order of their slots.
func (f *fleet) machines(t *testing.T, run provisioning.RunID) (names []string) {
	for machine, err := range f.provider.ListMachines(t.Context(), run) {
		require.NoError(t, err)
		names = append(names, string(machine.Lease))
	}
	slices.Sort(names)
	return names
}

// shape returns a cluster whose agents are named after the boots of their machines.
func shape(run provisioning.RunID, count int) provisioning.ClusterShape {
	return provisioning.ClusterShape{RunID: run, Groups: []provisioning.NodeGroupSpec{{
		GroupID: "vm", Count: count, Shape: provisioning.NodeShape{Image: guest + "/image.qcow2", InstanceType: "1x96"},
		Boot: provisioning.BootSpec{StartSwactorCommand: `sh -c 'echo "joined $(cat /proc/sys/kernel/random/boot_id)"; exec sleep 1000000'`},
	}}}
}

// Machines boot. One dies and is replaced. One finishes its job before it is given back.
// In the end nothing is left.
func TestFleet(t *testing.T) {
	ctx, events := t.Context(), make(chan string, 10_000)
	f, err := newFleet(provisioning.ControllerConfig{Store: provisioning.NoStore, Shape: shape("fleet", 3), OnEvent: func(e provisioning.Event) {
		if e.Kind != provisioning.EventPass {
			t.Log(e)
			events <- e.String()
		}
	}})
	require.NoError(t, err)
	await := func(pattern string) {
		for !regexp.MustCompile(pattern).MatchString(<-events) {
		}
	}
	running, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- f.run(running) }()
	require.NoError(t, f.WaitConverged(ctx, 0))
	before := f.machines(t, "fleet")
	require.Len(t, before, 3)

	pid, err := os.ReadFile("/run/libvirt/qemu/" + before[1] + ".pid")
	require.NoError(t, err)
	qemu, err := strconv.Atoi(string(pid))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(qemu, syscall.SIGKILL))
	await("^AttemptFailed vm-1#2")
	await("^Ready vm-1#4")
	require.NoError(t, f.WaitConverged(ctx, 0))
	after := f.machines(t, "fleet")
	require.Len(t, after, 3)
	require.Equal(t, []string{before[0], before[2]}, []string{after[0], after[2]})
	require.NotEqual(t, before[1], after[1])

	node, there := f.Snapshot().Node("vm-2")
	require.True(t, there)
	require.NoError(t, f.backend.Work(ctx, sshboot.Attempt{
		Key: provisioning.ExternalKey{Run: "fleet", Node: "vm-2", Attempt: node.Attempt}, Spec: node.Record.Spec, Endpoint: node.Record.Connection,
	}, "until ls .swactor/*/draining; do sleep 1; done; sleep 3"))
	require.NoError(t, f.UpdateDesired(ctx, shape("fleet", 2)))
	await("^Observed vm-2#3 OperationCompleted DrainNode .* still working$")
	await("^Observed vm-2#3 OperationCompleted DrainNode [^ ]*$")
	await("^Dispatch vm-2#3 DestroyLease")
	require.NoError(t, f.WaitConverged(ctx, 0))
	require.Equal(t, after[:2], f.machines(t, "fleet"))

	stop()
	require.NoError(t, <-ended)
	require.NoError(t, f.Teardown(ctx))
	require.Empty(t, f.machines(t, "fleet"))
}

// service runs a fleet until it is killed.
func service(dir string) error {
	store, err := boltstore.OpenWait(context.Background(), filepath.Join(dir, "fleet.db"))
	if err != nil {
		return err
	}
	f, err := newFleet(provisioning.ControllerConfig{Store: store, Shape: shape("killed", 3), OnEvent: func(e provisioning.Event) { fmt.Println(e) }})
	if err != nil {
		return err
	}
	go func() {
		if f.WaitConverged(context.Background(), 0) == nil {
			fmt.Println("converged")
		}
	}()
	return f.run(context.Background())
}

// A service is killed again and again while its machines boot, and once more when all
// have joined. The next service has the same machines, and each was rented once.
func TestKilledService(t *testing.T) {
	dir := t.TempDir()
	for _, moment := range []string{"Dispatch vm-2#3 CreateLease", "LeaseRequested -> LeaseCreated", "EndpointKnown -> BootstrapRunning", "converged"} {
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), "SERVICE="+dir)
		out, err := cmd.StdoutPipe()
		require.NoError(t, err)
		require.NoError(t, cmd.Start())
		for lines := bufio.NewScanner(out); lines.Scan(); {
			t.Log(lines.Text())
			if strings.Contains(lines.Text(), moment) {
				require.NoError(t, cmd.Process.Kill())
			}
		}
		require.ErrorContains(t, cmd.Wait(), "signal: killed")
	}

	store, err := boltstore.OpenWait(t.Context(), filepath.Join(dir, "fleet.db"))
	require.NoError(t, err)
	f, err := newFleet(provisioning.ControllerConfig{Store: store, OnEvent: func(e provisioning.Event) { t.Log(e) }})
	require.NoError(t, err)
	machines := f.machines(t, "killed")
	require.Len(t, machines, 3)
	running, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- f.run(running) }()
	require.NoError(t, f.WaitConverged(t.Context(), 0))
	require.Equal(t, machines, f.machines(t, "killed"))
	stop()
	require.NoError(t, <-ended)
	require.NoError(t, f.Teardown(t.Context()))
	require.Empty(t, f.machines(t, "killed"))
	require.NoError(t, store.Close())

	started, err := filepath.Glob("/var/log/libvirt/qemu/killed-*.log") // libvirt makes one for each name
	require.NoError(t, err)
	require.Len(t, started, 3)
}

// The backend keeps its contract on real machines.
func TestCheck(t *testing.T) {
	if testing.Short() {
		t.Skip("too slow for -short: it takes 16 minutes; make e2e ONLY=providers runs it")
	}
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		w := newWire()
		backend, provider, err := open(w)
		require.NoError(t, err)
		t.Cleanup(func() { backend.Close(); require.NoError(t, provider.Close()) })
		live := libvirt.NewWithDialer(newWire())
		require.NoError(t, live.ConnectToURI(libvirt.QEMUSystem))
		t.Cleanup(func() { require.NoError(t, live.Disconnect()) })
		// run runs a script on a machine.
		run := func(key provisioning.ExternalKey, script string) (string, error) {
			found, err := provider.LookupEndpoint(t.Context(), provisioning.LookupEndpointRequest{Key: key})
			if err != nil {
				return "", err
			}
			conn, err := remote.Dial(t.Context(), remote.Config{Key: secret.LoginKey()},
				remote.Target{Endpoint: *found.Endpoint, User: "root", HostKeys: []ssh.PublicKey{secret.HostKey(key).PublicKey()}})
			if err != nil {
				return "", err
			}
			defer conn.Close()
			return conn.Script(t.Context(), script, nil)
		}
		return fakebackend.Subject{
			Backend: backend, Group: shape("", 1).Groups[0], Settle: settle, Patience: 5 * time.Minute, Classes: []fakebackend.Class{fakebackend.Name},
			Live: func(key provisioning.ExternalKey) (int, error) {
				_, err := live.DomainLookupByName(key.Name(63))
				if libvirt.IsNotFound(err) {
					return 0, nil
				}
				return 1, err
			},
			Agents: func(key provisioning.ExternalKey) (int, error) {
				said, err := run(key, "ps | grep -c '[s]leep 1000000' || :")
				if errors.Is(err, provisioning.ErrLeaseLost) {
					return 0, nil
				}
				if err != nil {
					return 0, err
				}
				return strconv.Atoi(said)
			},
			Work: func(key provisioning.ExternalKey) (func(), error) {
				err := backend.Work(t.Context(), sshboot.Attempt{Key: key}, "until [ -e end ]; do sleep 0.1; done")
				return func() {
					_, err := run(key, "touch end")
					require.NoError(t, err)
				}, err
			},
			Kill: func(key provisioning.ExternalKey) error {
				domain, err := live.DomainLookupByName(key.Name(63))
				if err != nil {
					return err
				}
				return live.DomainDestroy(domain)
			},
			LoseAnswer: w.Lose,
		}
	})
}
