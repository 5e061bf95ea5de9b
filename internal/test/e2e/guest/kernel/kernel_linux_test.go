//go:build proof

// Package kernel cuts the power of a Debian with a kernel of its own, which loses what it has not synced. QEMU
// emulates the CPU, so each boot takes a minute or more. make verify runs it. Beside what package guest needs,
// it takes Debian's packages qemu-system-x86 and e2fsprogs.
package kernel

import (
	"context"
	"io"
	"iter"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
)

// patience is far above a boot on a busy computer. Only a failing test uses it up.
const patience = 15 * time.Minute

func TestMain(m *testing.M) {
	if os.Getenv("GUEST_TREE") == "" {
		build := exec.Command("../debian.sh")
		build.Stderr = os.Stderr
		tree, err := build.Output()
		if err == nil {
			err = os.Setenv("GUEST_TREE", strings.TrimSpace(string(tree)))
		}
		if err != nil {
			log.Fatal(err)
		}
	}
	guest.Main(m) // QEMU gets its network, which has no route out
}

// emulator is a provider with one machine. The test boots that with the user data of the create.
type emulator struct {
	home    phonehome.Config
	created chan provisioning.CreateLeaseRequest
	key     atomic.Pointer[provisioning.ExternalKey]
	t       *testing.T
	dir     string
}

func (e *emulator) CreateLease(_ context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if e.key.CompareAndSwap(nil, &req.Key) {
		e.created <- req
	}
	assert.Equal(e.t, *e.key.Load(), req.Key, "a second machine was rented")
	return provisioning.CreateLeaseResult{Lease: "qemu"}, nil
}

func (*emulator) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: "10.0.2.15", Port: 22}}, nil
}

func (e *emulator) DestroyLease(context.Context, provisioning.DestroyLeaseRequest) error {
	e.t.Error("the machine was destroyed")
	return nil
}

func (e *emulator) ListMachines(context.Context, provisioning.RunID) iter.Seq2[provisioning.Machine, error] {
	return func(yield func(provisioning.Machine, error) bool) {
		if key := e.key.Load(); key != nil {
			yield(provisioning.Machine{Key: *key, Lease: "qemu"}, nil)
		}
	}
}

func (e *emulator) makeDisk() {
	cmd := exec.Command("unshare", "--mount", "./disk.sh", filepath.Join(e.dir, "disk"))
	cmd.Stdin = strings.NewReader(e.home.Script(<-e.created))
	out, err := cmd.CombinedOutput()
	require.NoError(e.t, err, "%s", out)
}

// switchOn starts QEMU, and returns the function that kills it.
func (e *emulator) switchOn() (cutPower func()) {
	qemu := exec.Command("qemu-system-x86_64", "-accel", "tcg", "-m", "1024", "-nodefaults", "-display", "none",
		"-chardev", "file,id=console,path=console,append=on", "-serial", "chardev:console",
		"-drive", "id=disk,file=disk,format=raw,if=none", "-device", "nvme,drive=disk,serial=1", // this driver needs no initrd
		"-nic", "user,model=virtio-net-pci", "-device", "virtio-rng-pci",
		"-kernel", filepath.Join(os.Getenv("GUEST_TREE"), "vmlinuz"),
		"-append", "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet mitigations=off no_timer_check systemd.default_timeout_start_sec=900")
	qemu.Dir, qemu.Stderr = e.dir, os.Stderr
	require.NoError(e.t, qemu.Start())
	cutPower = func() {
		_ = qemu.Process.Kill() // it may have been killed before
		_ = qemu.Wait()
	}
	e.t.Cleanup(cutPower)
	return cutPower
}

// command tells the test what it finds, and runs the answer. It syncs nothing, so the file unsynced is lost in
// a power cut that follows at once.
const command = `found=$(cat /var/lib/unsynced); echo kept >/var/lib/unsynced
eval "$(curl -fsS --retry 9 --cacert ca -d "founding=$SWACTOR_FOUNDING hosts=$SWACTOR_HOSTS_DB unsynced=$found" "$PHONEHOME_URL/test")"
exec sleep 10000`

// healthy is the file that the health command looks for. Only the last boot creates it, because a machine that
// becomes ready in its first boot syncs its whole disk, and the power cut would then have nothing to lose.
const healthy = "/run/healthy"

func TestADatabaseSurvivesAPowerCutAndAFullDisk(t *testing.T) {
	e := &emulator{t: t, dir: t.TempDir(), created: make(chan provisioning.CreateLeaseRequest, 1)}
	t.Cleanup(func() {
		if console, _ := os.ReadFile(filepath.Join(e.dir, "console")); t.Failed() {
			t.Logf("the console ends with:\n%s", console[max(0, len(console)-10_000):])
		}
	})
	listener, err := net.Listen("tcp", guest.Host+":0")
	require.NoError(t, err)
	home, tlsConfig, err := phonehome.OpenIdentity(t.TempDir(), "https://"+listener.Addr().String()+"/home", false)
	require.NoError(t, err)
	e.home = home
	backend, err := phonehome.New(e, home)
	require.NoError(t, err)
	keeper, err := members.New(members.Group{ID: "db", Membership: members.Quorum})
	require.NoError(t, err)

	var down atomic.Bool
	unlessDown := func(service http.Handler) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			if down.Load() {
				panic(http.ErrAbortHandler)
			}
			service.ServeHTTP(w, r)
		}
	}
	said, answers := make(chan string, 10), make(chan string, 1)
	mux := http.NewServeMux()
	mux.Handle("/home", unlessDown(backend))
	mux.Handle("/home/members", unlessDown(keeper.Handler(backend.Authenticate)))
	mux.HandleFunc("/home/test", func(w http.ResponseWriter, r *http.Request) {
		text, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		said <- string(text)
		select {
		case answer := <-answers:
			io.WriteString(w, answer)
		case <-r.Context().Done():
		}
	})
	server := &http.Server{Handler: mux, TLSConfig: tlsConfig}
	go server.ServeTLS(listener, "", "") // until Close
	defer server.Close()

	c, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{Backend: backend, Store: provisioning.NoStore,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{GroupID: "db", Count: 1,
			Boot: members.Boot(members.Commands{Command: []string{"sh", "-c", command}, Health: []string{"test", "-e", healthy}})}}}}))
	require.NoError(t, err)
	go c.Run(t.Context())
	starts := 0
	awaitStart := func(want string) {
		t.Helper()
		began := time.Now()
		select {
		case got := <-said:
			require.Equal(t, want, got)
		case <-time.After(patience):
			require.FailNow(t, "the command has not started", want)
		}
		starts++
		t.Log(want, "after", time.Since(began).Round(time.Second))
	}

	e.makeDisk()
	cutPower := e.switchOn()
	awaitStart("founding=1 hosts=10.0.2.15 unsynced=")
	cutPower()

	down.Store(true)
	e.switchOn()
	awaitStart("founding=0 hosts=10.0.2.15 unsynced=")
	answers <- `fallocate -l 1G /var/lib/filler; cat /dev/zero >/var/lib/rest; sync; cat /dev/zero >>/var/lib/rest; reboot`

	awaitStart("founding=0 hosts=10.0.2.15 unsynced=kept")
	answers <- "touch " + healthy
	down.Store(false)
	require.Eventually(t, func() bool {
		return c.Status().Converged && members.List(c, "db")[0].State == members.Up
	}, patience, time.Second)
	verify.Exactly(t, "starts of the command in three boots", starts+len(said), 3)
}
