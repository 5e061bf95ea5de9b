package qemu

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/libvirt"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// withData returns the create of a machine with data.
func (p *pooled) withData(run provisioning.RunID) provisioning.CreateLeaseRequest {
	return provisioning.CreateLeaseRequest{Key: provisioning.ExternalKey{Run: run, Node: "db-0", Attempt: 1},
		Spec: provisioning.LogicalNodeSpec{Shape: p.group.Shape}, Stateful: true}
}

func listed(t *testing.T, provider *libvirtprovisioning.Provider, run provisioning.RunID) (all []provisioning.Machine) {
	for machine, err := range provider.ListMachines(t.Context(), run) {
		require.NoError(t, err)
		all = append(all, machine)
	}
	return all
}

// runOn runs a script on a machine as soon as that has booted.
func runOn(t *testing.T, provider *libvirtprovisioning.Provider, key provisioning.ExternalKey, script string) string {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	for ; ; time.Sleep(time.Second) {
		found, err := provider.LookupEndpoint(ctx, provisioning.LookupEndpointRequest{Key: key})
		require.NoError(t, err)
		if found.Endpoint == nil {
			continue
		}
		conn, err := remote.Dial(ctx, remote.Config{Key: secret.LoginKey()},
			remote.Target{Endpoint: *found.Endpoint, User: "root", HostKeys: []ssh.PublicKey{secret.HostKey(key).PublicKey()}})
		if err != nil {
			continue
		}
		defer conn.Close()
		said, err := conn.Script(ctx, script, nil)
		require.NoError(t, err)
		return said
	}
}

// rebootHost starts libvirt as after a boot. No domain may run.
func (p *pooled) rebootHost(t *testing.T) {
	require.NoError(t, p.live.Disconnect())
	pid, err := os.ReadFile("/run/libvirtd.pid")
	require.NoError(t, err)
	daemon, err := strconv.Atoi(strings.TrimSpace(string(pid)))
	require.NoError(t, err)
	require.NoError(t, syscall.Kill(daemon, syscall.SIGKILL))
	require.NoError(t, os.RemoveAll("/run/libvirt/qemu"))
	require.Eventually(t, func() bool { return exec.Command("libvirtd", "-d").Run() == nil }, 5*time.Minute, time.Second, "the old one has the PID file")
	p.live = libvirt.NewWithDialer(newWire())
	require.NoError(t, p.live.ConnectToURI(libvirt.QEMUSystem))
}

// The machine's disk is in the pool of its image, because the provider has none.
func TestDataOutlivesARebootOfTheHostAndItsImage(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	backend, provider, err := open(newWire())
	require.NoError(t, err)
	defer provider.Close()
	defer backend.Close()
	req := p.withData("power")
	made, err := provider.CreateLease(t.Context(), req)
	require.NoError(t, err)
	runOn(t, provider, req.Key, "echo precious >/data; sync")

	domain, err := p.live.DomainLookupByName(req.Key.Name(63))
	require.NoError(t, err)
	require.NoError(t, p.live.DomainDestroy(domain))
	require.Equal(t, []provisioning.Machine{{Lease: made.Lease, Key: req.Key, Dead: true}}, listed(t, provider, req.Key.Run))
	_, err = provider.CreateLease(t.Context(), req) // as after a restore of the store
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	require.NoError(t, os.WriteFile(p.group.Shape.Image, []byte("a newer image"), 0o600))

	require.NoError(t, provider.Close())
	p.rebootHost(t)
	require.Equal(t, "precious", runOn(t, provider, req.Key, "cat /data"))
	require.Equal(t, []provisioning.Machine{{Lease: made.Lease, Key: req.Key}}, listed(t, provider, req.Key.Run))

	require.NoError(t, provider.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
	require.Empty(t, listed(t, provider, req.Key.Run))
}

func TestAttachedDiskStays(t *testing.T) {
	for _, c := range []struct{ hasData, isOff bool }{{}, {hasData: true}, {hasData: true, isOff: true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
			req, data := p.withData("attached"), strings.Repeat("precious", 64)
			req.Stateful = c.hasData
			_, err := p.CreateLease(t.Context(), req)
			require.NoError(t, err)
			disk := filepath.Join(filepath.Dir(p.group.Shape.Image), req.Key.Name(63)+".data")
			require.NoError(t, os.WriteFile(disk, []byte(data), 0o600))
			require.NoError(t, p.live.StoragePoolRefresh(p.pool, 0))
			domain, err := p.live.DomainLookupByName(req.Key.Name(63))
			require.NoError(t, err)
			where := libvirt.DomainDeviceModifyLive
			if c.hasData {
				where |= libvirt.DomainDeviceModifyConfig
			}
			require.NoError(t, p.live.DomainAttachDeviceFlags(domain,
				"<disk type='file'><driver type='raw'/><source file='"+disk+"'/><target dev='vdb' bus='virtio'/></disk>", uint32(where)))
			if c.isOff {
				require.NoError(t, p.live.DomainDestroy(domain))
			}

			require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
			require.Empty(t, listed(t, p.Provider, req.Key.Run))
			left, err := os.ReadFile(disk)
			require.NoError(t, err)
			require.Equal(t, data, string(left))
			require.NoError(t, os.Remove(disk))
		})
	}
}

// cloud-init reads the seed at each boot.
func TestMachineWithDataKeepsItsSeed(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	req := p.withData("seed")
	req.Spec.Shape.Image += ".new" // which the pool does not know yet
	require.NoError(t, exec.Command("cp", p.group.Shape.Image, req.Spec.Shape.Image).Run())
	for range 2 {
		_, err := p.CreateLease(t.Context(), req)
		require.NoError(t, err)
	}
	require.NoError(t, os.Remove(req.Spec.Shape.Image))
	domain, err := p.live.DomainLookupByName(req.Key.Name(63))
	require.NoError(t, err)
	require.NoError(t, p.live.DomainDestroy(domain))
	require.NoError(t, p.live.DomainCreate(domain))
	files := p.files(t, req.Key.Name(63)+"*")
	require.Len(t, files, 2)
	for _, file := range files {
		info, err := os.Stat(file)
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode(), file)
	}
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
}

func TestFailedCreateWithDataLeavesNothing(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	for _, image := range []string{p.group.Shape.Image + "2", guest + "/image.qcow2"} {
		req := p.withData("failed")
		req.Spec.Shape.Image = image
		_, err := p.CreateLease(t.Context(), req)
		require.ErrorIs(t, err, provisioning.ErrRejected)
		require.ErrorIs(t, err, provisioning.ErrInvalidSpec)
		require.ErrorContains(t, err, "has to be a file of a storage pool")
		require.Empty(t, listed(t, p.Provider, req.Key.Run))
	}

	req := p.withData("failed")
	req.Spec.Shape.InstanceType = "1x1000000000000"
	_, err := p.CreateLease(t.Context(), req)
	require.ErrorIs(t, err, provisioning.ErrLeaseLost)
	require.ErrorIs(t, err, provisioning.ErrCapacity)
	require.Len(t, listed(t, p.Provider, req.Key.Run), 1)
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: req.Key}))
	require.Empty(t, listed(t, p.Provider, req.Key.Run))
}

// The machine with data is switched off first, so its report would come first.
func TestWatchReportsNoMachineWithData(t *testing.T) {
	p := newPooled(t, libvirtprovisioning.Config{}, "cp", guest+"/image.qcow2")
	kept, transient := p.withData("watch"), p.withData("watch")
	transient.Key.Attempt, transient.Stateful = 2, false
	_, err := p.CreateLease(t.Context(), kept)
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	reported, watched := make(chan string, 100), make(chan error, 1)
	go func() { watched <- p.Watch(ctx, func(token, _ string) bool { reported <- token; return true }) }()
	switchOff := func(key provisioning.ExternalKey) {
		domain, err := p.live.DomainLookupByName(key.Name(63))
		require.NoError(t, err)
		require.NoError(t, p.live.DomainDestroy(domain))
	}
	endAnother := func() {
		transient.Key.Attempt++
		_, err := p.CreateLease(t.Context(), transient)
		require.NoError(t, err)
		switchOff(transient.Key)
	}
	for len(reported) == 0 { // Watch may not listen yet
		endAnother()
	}
	switchOff(kept.Key)
	endAnother()
	for token := ""; token != transient.Key.Token(); {
		token = <-reported
		require.NotEqual(t, kept.Key.Token(), token)
	}
	stop()
	require.ErrorIs(t, <-watched, context.Canceled)
	require.NoError(t, p.DestroyLease(t.Context(), provisioning.DestroyLeaseRequest{Key: kept.Key}))
}
