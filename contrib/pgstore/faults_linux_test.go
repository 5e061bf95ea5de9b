package pgstore

import (
	"bytes"
	"net/http/httptest"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

// deployment is two processes of a service, their database and their provider.
type deployment struct {
	*provider
	t         *testing.T
	program   string
	lease     time.Duration
	url       string // of the provider
	primary   *server
	address   *wire  // leads to the primary
	front     string // the port of address or of its PgBouncer
	processes map[int]process
}

type process struct {
	*exec.Cmd
	network *wire // to the database
}

// underFaults runs the service through faults, tears its cluster down and checks the books.
func underFaults(t *testing.T, lease time.Duration, faults func(d *deployment)) {
	bothWays(t, func(t *testing.T, via route) {
		d := deploy(t, "service", lease, via)
		faults(d)
		d.stop()
		d.audit()
	})
}

// deploy starts two processes of a program; see TestMain.
func deploy(t *testing.T, program string, lease time.Duration, via route) *deployment {
	d := &deployment{t: t, program: program, lease: lease, primary: newServer(t, "--fsync=off"), processes: map[int]process{},
		provider: &provider{calls: map[int]int{}, live: map[provisioning.ExternalKey]bool{}, begun: map[provisioning.ExternalKey]bool{}}}
	if program == "manager" {
		d.estates = map[provisioning.RunID]*estate{}
	}
	web := httptest.NewServer(d.provider)
	t.Cleanup(web.Close)
	d.url, d.address = web.URL, newWire(t, d.primary.port)
	d.front = via(d.primary, d.address.port)
	d.spawn()
	d.spawn()
	d.awaitWork()
	return d
}

func (d *deployment) stop() {
	for _, p := range d.processes {
		require.NoError(d.t, p.Process.Signal(syscall.SIGTERM))
	}
	for _, p := range d.processes {
		require.NoError(d.t, p.Wait())
	}
}

func (d *deployment) audit() {
	d.mu.Lock()
	for key, alive := range d.live {
		if !alive && isSteady(key) {
			d.t.Errorf("the healthy node %v was destroyed", key)
		}
	}
	d.mu.Unlock()
	leadOnce(d.t, Config{Pool: poolAt(d.t, d.front), Name: "fleet"}, provisioning.ControllerConfig{Backend: backend{sendTo(d.url)}}, (*provisioning.Controller).Teardown)
	d.checkBooks()
}

// checkBooks follows the end of all machines.
func (d *deployment) checkBooks() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.t.Logf("%d machines, %d controllers", len(d.live), d.terms)
	require.Empty(d.t, d.faults)
	require.Equal(d.t, steadyNodes, d.steady, "a healthy node was replaced")
	for key, alive := range d.live {
		require.False(d.t, alive, "%v is leaked", key)
	}
}

func (d *deployment) spawn() {
	network, log := newWire(d.t, d.front), new(bytes.Buffer)
	c := exec.Command(os.Args[0], d.program, urlOf(network.port), d.url, d.lease.String())
	c.Stderr, c.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	require.NoError(d.t, c.Start())
	d.t.Cleanup(func() {
		c.Process.Kill()
		if c.Wait(); d.t.Failed() && log.Len() > 0 {
			d.t.Logf("process %d:\n%s", c.Process.Pid, log.Bytes()[max(0, log.Len()-1000):])
		}
	})
	d.processes[c.Process.Pid] = process{c, network}
	await(d.t, "the process connects", func() bool { return network.requests.Load() > 0 })
}

func (d *deployment) read(number func() int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return number()
}

func (d *deployment) owner() process { return d.processes[d.read(func() int { return d.leader })] }

// awaitWork waits until more machines are rented than were on their way.
func (d *deployment) awaitWork() {
	rented := func() int { return len(d.live) - d.steady }
	before := d.read(rented)
	await(d.t, "machines are rented", func() bool { return d.read(rented) >= before+10 })
}

func (d *deployment) awaitTakeover(old process, fault string) {
	began := time.Now()
	await(d.t, "the standby leads after "+fault, func() bool { return d.owner() != old })
	d.t.Logf("%s: the standby leads after %.1f s", fault, time.Since(began).Seconds())
	d.awaitWork()
}

// replace ends the owner with a signal and starts another process.
func (d *deployment) replace(signal syscall.Signal) {
	old := d.owner()
	require.NoError(d.t, old.Process.Signal(signal))
	d.awaitTakeover(old, signal.String())
	require.Equal(d.t, signal == syscall.SIGTERM, old.Wait() == nil)
	delete(d.processes, old.Process.Pid)
	d.spawn()
}

// suspend stops the owner past its lease. It waits for answers of the provider then, because
// no lease can stop a call that is just being sent. When it wakes up, they have arrived.
func (d *deployment) suspend() {
	d.answers.Lock()
	time.Sleep(time.Second)
	old := d.owner()
	err := old.Process.Signal(syscall.SIGSTOP)
	d.answers.Unlock()
	require.NoError(d.t, err)
	d.outlast(old, "stopped", func() { require.NoError(d.t, old.Process.Signal(syscall.SIGCONT)) })
}

// cutOff cuts the owner off from the database, but not from the provider.
func (d *deployment) cutOff() {
	old := d.owner()
	old.network.cut.Lock()
	d.outlast(old, "cut off", old.network.cut.Unlock)
	require.Positive(d.t, old.network.held.Load())
}

// outlast ends a fault after the takeover, and checks that the old owner makes no more calls.
func (d *deployment) outlast(old process, fault string, end func()) {
	d.awaitTakeover(old, fault)
	calls := func() int { return d.calls[old.Process.Pid] }
	before, requests := d.read(calls), old.network.requests.Load()
	end()
	await(d.t, "the old owner stands by", func() bool { return old.network.requests.Load() > requests+15 })
	d.awaitWork()
	require.Equal(d.t, before, d.read(calls), "calls of the old owner")
}

// restart stops the server for a while, and returns the number of new controllers.
func (d *deployment) restart(signal syscall.Signal, away time.Duration) int {
	terms := func() int { return d.terms }
	before := d.read(terms)
	d.primary.stop(signal)
	time.Sleep(away)
	d.primary.start("--fsync=off")
	d.awaitWork()
	return d.read(terms) - before
}

func (d *deployment) failOver() {
	standby := d.primary.newStandby()
	_, err := Open(d.t.Context(), Config{Pool: poolAt(d.t, standby.port), Name: "fleet"})
	require.ErrorContains(d.t, err, "not the primary")
	d.awaitWork()
	d.primary.stop(syscall.SIGQUIT)
	d.address.to.Store(&standby.port) // clients first meet a server that refuses writes
	time.Sleep(500 * time.Millisecond)
	require.EqualValues(d.t, 1, standby.exec("SELECT WHERE pg_promote()"))
	d.primary = standby
	d.awaitWork()
}

func shortOr[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

func TestProcessFails(t *testing.T) {
	underFaults(t, shortOr(4*time.Second, DefaultLease), func(d *deployment) {
		for range shortOr(1, 4) {
			d.replace(syscall.SIGKILL)
			d.suspend()
			d.cutOff()
		}
	})
}

func TestServerFails(t *testing.T) {
	underFaults(t, shortOr(4*time.Second, DefaultLease), func(d *deployment) {
		for range shortOr(1, 4) {
			require.Positive(d.t, d.restart(syscall.SIGQUIT, d.lease))
			d.failOver()
			d.replace(syscall.SIGKILL) // the next owner has only what the new primary has
		}
	})
}

// No lease expires here. In the short form it is so long that the load of the machine does
// not matter, and that a standby leads only if the owner hands the store over.
func TestDeploysAndShortRestarts(t *testing.T) {
	underFaults(t, shortOr(2*time.Minute, DefaultLease), func(d *deployment) {
		for range shortOr(3, 100) {
			d.replace(syscall.SIGTERM)
		}
		for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT} {
			require.Zero(d.t, d.restart(signal, shortOr(time.Second, 3*time.Second)), "the controller outlives a short restart")
		}
	})
}
