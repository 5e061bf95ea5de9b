package libvirtprovisioning

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/libvirt/internal/wire"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/fakebackend"
)

// daemon is the socket of a libvirtd with libvirt's own test driver. Its domains run
// nothing.
var daemon string

func TestMain(m *testing.M) {
	if flag.Parse(); *rent {
		os.Exit(m.Run())
	}
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "libvirt")
		if err == nil {
			defer os.RemoveAll(dir)
			daemon = filepath.Join(dir, "libvirt-sock")
			conf := fmt.Sprintf("unix_sock_dir = %q\nauth_unix_rw = \"none\"\n", dir)
			err = os.WriteFile(filepath.Join(dir, "conf"), []byte(conf), 0o600)
		}
		if err != nil {
			fmt.Println(err)
			return 1
		}
		cmd := exec.Command("/usr/sbin/libvirtd", "-f", filepath.Join(dir, "conf"), "-p", filepath.Join(dir, "pid"))
		cmd.Env = append(os.Environ(), "LIBVIRT_DRIVER_DIR="+dir) // no other drivers
		if err := cmd.Start(); err != nil {
			fmt.Println("install Debian's package libvirt-daemon:", err)
			return 1
		}
		defer func() { cmd.Process.Kill(); cmd.Wait() }()
		for range 1000 {
			if conn, err := net.Dial("unix", daemon); err == nil {
				conn.Close()
				return m.Run()
			}
			time.Sleep(10 * time.Millisecond)
		}
		fmt.Println("libvirtd does not answer")
		return 1
	}())
}

// open returns a provider with libvirt's test driver.
func open(t *testing.T) (*Provider, *wire.Wire) {
	w := &wire.Wire{Socket: daemon}
	p, err := New(Config{Secret: make(sshboot.Secret, 32), Settle: 300 * time.Millisecond, Connect: func() (*libvirt.Libvirt, error) {
		conn := libvirt.NewWithDialer(w)
		return conn, conn.ConnectToURI("test:///default")
	}, Template: testTemplate})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p, w
}

var testTemplate = string(bytes.Replace([]byte(DefaultTemplate), []byte("type='kvm'"), []byte("type='test'"), 1))

// keep keeps the domains of the test driver while a provider reconnects.
func keep(t *testing.T) *libvirt.Libvirt {
	conn := libvirt.NewWithDialer(dialers.NewLocal(dialers.WithSocket(daemon)))
	require.NoError(t, conn.ConnectToURI("test:///default"))
	t.Cleanup(func() { require.NoError(t, conn.Disconnect()) })
	return conn
}

var group = provisioning.NodeGroupSpec{GroupID: "vm", Count: 1, Shape: provisioning.NodeShape{Image: "/image.qcow2", InstanceType: "2x512"}}

// The provider keeps the contract. Package sshboot tests the bootstrap.
func TestCheck(t *testing.T) {
	live := keep(t)
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		p, w := open(t)
		return fakebackend.Subject{
			Backend: providertest.Booted{Provider: p}, Group: group, Settle: p.config.Settle, Classes: []fakebackend.Class{fakebackend.Name},
			Live: func(key provisioning.ExternalKey) (int, error) {
				_, err := live.DomainLookupByUUID(domainOf(key).UUID)
				if isCode(err, libvirt.ErrNoDomain) {
					return 0, nil
				}
				return 1, err
			},
			Kill:       func(key provisioning.ExternalKey) error { return live.DomainDestroy(domainOf(key)) },
			LoseAnswer: w.Lose,
			Unlist: func(key provisioning.ExternalKey) error {
				return live.DomainSetMetadata(domainOf(key), int32(libvirt.DomainMetadataElement), nil, nil, libvirt.OptString{namespace}, 0)
			},
		}
	}, "agents")
}

// Domains that end are reported with the token of their attempt, which a Controller
// expects.
func TestWatch(t *testing.T) {
	live := keep(t)
	p, w := open(t)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan string, 10)
	watched := make(chan error, 1)
	go func() {
		watched <- p.Watch(ctx, func(token, reason string) bool { ended <- token + ": " + reason; return true })
	}()
	key := provisioning.ExternalKey{Run: "watch", Node: "w-0", Attempt: 1}
	for lost := ""; lost == ""; { // Watch may not listen yet
		_, err := p.CreateLease(t.Context(), provisioning.CreateLeaseRequest{Key: key, Spec: provisioning.LogicalNodeSpec{Shape: group.Shape}})
		require.NoError(t, err)
		require.NoError(t, live.DomainDestroy(domainOf(key)))
		select {
		case lost = <-ended:
			require.Equal(t, key.Token()+": libvirt: the domain "+key.Name(63)+" has ended", lost)
		case <-time.After(10 * time.Millisecond):
		}
	}
	require.NoError(t, w.Close())
	require.ErrorContains(t, <-watched, "the connection was lost")
	<-p.conn.Disconnected()
	stop()
	require.ErrorIs(t, p.Watch(ctx, nil), context.Canceled)
}

// systemd writes the keys where the SSH server looks for them.
func TestSeed(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root may write files for root")
	}
	tmpfiles, err := exec.LookPath("systemd-tmpfiles")
	require.NoError(t, err, "install Debian's package systemd")
	p, _ := open(t)
	key := provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 1}
	root := t.TempDir()
	lines := filepath.Join(t.TempDir(), "seed.conf")
	require.NoError(t, os.WriteFile(lines, []byte(p.files(key)), 0o600))
	out, err := exec.Command(tmpfiles, "--create", "--root="+root, lines).CombinedOutput()
	require.NoError(t, err, "%s", out)
	host, err := os.ReadFile(filepath.Join(root, "etc/ssh/ssh_host_ed25519_key"))
	require.NoError(t, err)
	require.Equal(t, p.config.Secret.HostKeyFile(key), string(host))
	require.FileExists(t, filepath.Join(root, "root/.ssh/authorized_keys"))
}

func TestConfigIsChecked(t *testing.T) {
	connect := func() (*libvirt.Libvirt, error) { return nil, errGone }
	secret := make(sshboot.Secret, 32)
	for _, config := range []Config{
		{Connect: connect}, {Secret: secret}, {Connect: connect, Secret: secret, Settle: -1},
		{Connect: connect, Secret: secret, UserData: "#!/bin/sh"}, {Connect: connect, Secret: secret, Pool: "p", UserData: "runcmd:"},
		{Connect: connect, Secret: secret, Address: "near"},
		{Connect: connect, Secret: secret, Template: "{{"}, {Connect: connect, Secret: secret, Template: "{{.Name}} {{.UUID}}"},
	} {
		_, err := New(config)
		require.ErrorIs(t, err, ErrConfig)
	}
	p, err := New(Config{Connect: connect, Secret: secret})
	require.NoError(t, err)
	_, err = p.CreateLease(t.Context(), provisioning.CreateLeaseRequest{})
	require.ErrorIs(t, err, provisioning.ErrNotStarted)
}

func TestValidateGroup(t *testing.T) {
	p, _ := open(t)
	for _, instanceType := range []string{"2", "x", "0x512", "2x-1", "small"} {
		providertest.Refuses(t, p, group, map[string]any{"shape.image": "debian", "shape.instanceType": instanceType}, "zone")
	}
}

func TestIgnoredFieldsCauseAWarning(t *testing.T) {
	p, _ := open(t)
	var log bytes.Buffer
	p.warnings.Logger = slog.New(slog.NewTextHandler(&log, nil))
	p.config.Template += "{{.Spec.Shape.GPUName}}"
	group := group
	group.Shape.DiskGB, group.Shape.GPUName, group.Boot.SSHUser = 50, "A10", "debian"
	require.Empty(t, p.ValidateGroup(group))
	require.Regexp(t, `^.*shape.diskGB.*\n.*boot.sshUser.*\n$`, log.String())
}

func TestKindsOfAddresses(t *testing.T) {
	addresses := []string{"127.0.0.1", "::1", "fe80::1", "2001:db8::1", "10.0.0.1", "203.0.113.1"}
	for kind, want := range map[sshboot.AddressKind][]string{
		"": addresses[4:], sshboot.IPv6Address: addresses[3:4], sshboot.PrivateAddress: addresses[4:5], sshboot.PublicAddress: addresses[5:],
	} {
		require.Equal(t, want, slices.DeleteFunc(slices.Clone(addresses), func(a string) bool { return !fits(kind, a) }))
	}
}

func TestAPrivateAddressIsPreferred(t *testing.T) {
	cards := []libvirt.DomainInterface{{Addrs: []libvirt.DomainIPAddr{{Addr: "203.0.113.1"}}}, {Addrs: []libvirt.DomainIPAddr{{Addr: "10.0.0.1"}}}}
	require.Equal(t, "203.0.113.1", choose("", cards))
	require.Equal(t, "10.0.0.1", choose(sshboot.PreferPrivateAddress, cards))
	require.Equal(t, "203.0.113.1", choose(sshboot.PreferPrivateAddress, cards[:1]))
}

func TestEditedDomainIsDestroyed(t *testing.T) {
	live := keep(t)
	p, _ := open(t)
	var domain libvirt.Domain
	providertest.DestroysRecorded(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
		var err error
		domain, err = live.DomainLookupByName(string(lease))
		require.NoError(t, err)
		require.NoError(t, live.DomainSetMetadata(domain, int32(libvirt.DomainMetadataElement), nil, nil, libvirt.OptString{namespace}, 0))
		require.NoError(t, live.DomainSuspend(domain))
	}, func() int {
		if _, err := live.DomainLookupByUUID(domain.UUID); libvirt.IsNotFound(err) {
			return 0
		}
		return 1
	})
}
