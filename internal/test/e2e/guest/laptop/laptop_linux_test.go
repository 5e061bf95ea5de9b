// Package laptop runs provisiond with "home: {via: ssh}" behind NAT. The test itself is the router between a laptop and a cloud.
// The machines have no route to the laptop, and the laptop reaches only their public addresses.
package laptop

import (
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

// patience is far above the longest wait on a busy computer. Only a failing test uses it up.
const patience = 5 * time.Minute

func TestMain(m *testing.M) {
	if os.Getenv("PROVISIOND") == "" { // guest.Main has yet to take the network away
		if err := build(); err != nil {
			log.Fatal(err)
		}
	}
	guest.Main(m)
}

func build() error {
	root, err := filepath.Abs("../../../../..")
	if err != nil {
		return err
	}
	binary := root + "/bin/provisiond-for-laptops"
	if out, err := exec.Command("go", "build", "-C", root+"/cmd/provisiond", "-o", binary, ".").CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return os.Setenv("PROVISIOND", binary)
}

// laptop has a directory and a network of its own. Its name is also that of its interface and its table in the router.
type laptop struct {
	*testing.T
	name, subnet, dir string
	api               string // the URL of its provider
}

var laptops atomic.Int32

func newLaptop(t *testing.T) *laptop {
	t.Parallel()
	return newSerialLaptop(t)
}

// newSerialLaptop is for a test that runs before the parallel ones.
func newSerialLaptop(t *testing.T) *laptop {
	number := laptops.Add(1)
	l := &laptop{T: t, name: fmt.Sprint("laptop", number), subnet: fmt.Sprint("10.0.", number), dir: t.TempDir()}
	l.route(`echo 1 >/proc/sys/net/ipv4/ip_forward
		flock /run/laptops ip netns add $name
		ip link add name $name up type veth peer name wifi netns $name
		ip address add $subnet.1/24 dev $name
		ip -n $name link set lo up
		ip -n $name link set wifi up
		nft "table ip $name {
			chain cut { type filter hook prerouting priority -300; }
			chain public { type nat hook prerouting priority -100; }
			chain private { type filter hook forward priority 0; iifname $name ct status dnat accept; iifname $name drop; }
			chain nat { type nat hook postrouting priority 100; ip saddr $subnet.0/24 masquerade; }
		}"`)
	l.takeAddress(23)
	return l
}

// route runs a script on the router. It may be called from any goroutine.
func (l *laptop) route(format string, args ...any) {
	cmd := exec.Command("sh", "-ec", fmt.Sprintf(format, args...))
	cmd.Env = []string{"PATH=/usr/sbin:/usr/bin", "name=" + l.name, "subnet=" + l.subnet}
	out, err := cmd.CombinedOutput()
	assert.NoError(l, err, "%s", out)
}

func (l *laptop) takeAddress(host int) {
	l.route(`ip -n $name address flush dev wifi; ip -n $name address add $subnet.%d/24 dev wifi; ip -n $name route add default via $subnet.1`, host)
}

// drop discards the packets of the laptop that match, until mend.
func (l *laptop) drop(match string) {
	l.route(`nft add rule ip $name cut iifname $name %s drop`, match)
}
func (l *laptop) mend() { l.route(`nft flush chain ip $name cut`) }

// publish forwards one port of a public address to a machine, and returns that address.
func (l *laptop) publish(m *guest.Machine, from, to int) string {
	public := "203.0.113" + filepath.Ext(m.Address)
	l.route(`nft add rule ip $name public ip daddr %s tcp dport %d dnat to %s:%d`, public, from, m.Address, to)
	return public
}

func (l *laptop) useProvider(api http.Handler) {
	listener, err := net.Listen("tcp", l.subnet+".1:0")
	require.NoError(l, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: api}}
	server.Start()
	l.Cleanup(server.Close)
	l.api = server.URL
}

func (l *laptop) write(name, text string) {
	require.NoError(l, os.WriteFile(filepath.Join(l.dir, name), []byte(text), 0o600))
}

func (l *laptop) command(args ...string) *exec.Cmd {
	cmd := exec.CommandContext(l.Context(), "nsenter", append([]string{"--net=/run/netns/" + l.name, os.Getenv("PROVISIOND")}, args...)...)
	cmd.Dir = l.dir
	cmd.Env = []string{"AWS_ENDPOINT_URL=" + l.api, "AWS_EC2_METADATA_DISABLED=true", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test"}
	return cmd
}

func (l *laptop) provisiond(args ...string) (string, error) {
	out, err := l.command(args...).CombinedOutput()
	return string(out), err
}

// statusHas ignores the exit status, which says whether the fleet is well.
func (l *laptop) statusHas(text string) bool {
	out, _ := l.provisiond("status")
	return strings.Contains(strings.Join(strings.Fields(out), " "), text)
}

// service is a "provisiond run -until-done".
type service struct {
	*os.Process
	stdout *strings.Builder // read it only after the end
	ended  chan int         // gets the exit status
}

func (l *laptop) start() service {
	output, err := os.Create(filepath.Join(l.TempDir(), "log"))
	require.NoError(l, err)
	defer output.Close()
	cmd := l.command("run", "-until-done", "-log-level", "info")
	stdout := new(strings.Builder)
	cmd.Stdout, cmd.Stderr = stdout, output
	require.NoError(l, cmd.Start())
	s := service{cmd.Process, stdout, make(chan int, 1)}
	go func() {
		_ = cmd.Wait() // the exit status tells
		s.ended <- cmd.ProcessState.ExitCode()
	}()
	l.Cleanup(func() {
		if text, err := os.ReadFile(output.Name()); assert.NoError(l, err) && l.Failed() {
			l.Logf("the log of the service ends with:\n%s", text[max(0, len(text)-8000):])
		}
	})
	return s
}

func (l *laptop) exitStatus(s service) int {
	await(l.T, "the service ends", func() bool { return len(s.ended) > 0 })
	return <-s.ended
}

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(patience); !holds(); time.Sleep(time.Second) {
		require.True(t, time.Now().Before(deadline), "gave up waiting until %s", what)
	}
	t.Log(time.Now().Format(time.TimeOnly), what)
}

func succeeds(m *guest.Machine, script string) bool {
	_, err := m.Run(script)
	return err == nil
}
