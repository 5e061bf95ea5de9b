//go:build linux

package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Every job can reach the port of the machines. Here 5,000 requests stall in each of the places where a server waits.
func TestStalledRequestsNeitherEndTheServiceNorSilenceAMachine(t *testing.T) {
	s := newSite(t)
	s.write(s.withIdleGitea())
	s.edit("interval: 200ms", "interval: 5s") // a busy computer must not make a machine silent by itself
	s.edit("tokenFile: token", "tokenFile: token, webhookSecretFile: token")
	s.start()
	s.awaitMachines(2)
	before := s.machines()
	// VmData includes the untouched stacks of threads. The peak of the real use is asserted below.
	s.limit(fmt.Sprint("--data=", int64(s.megabytes("VmData")+512)<<20))
	identity, err := os.ReadFile(s.path("provisiond.state/identity.pem"))
	require.NoError(t, err)
	host, _, err := net.SplitHostPort(s.home)
	require.NoError(t, err)
	trust := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: host, CurvePreferences: []tls.CurveID{tls.X25519}}
	require.True(t, trust.RootCAs.AppendCertsFromPEM(identity))

	const begin = "POST /webhook/git HTTP/1.1\r\nHost: h\r\n"
	var tinyHeaders strings.Builder
	for i := range 9000 {
		fmt.Fprintf(&tinyHeaders, "%x:\n", i)
	}
	stalls := []string{
		"", // in the handshake
		begin,
		begin + tinyHeaders.String(),
		begin + "Cookie: " + strings.Repeat("x", 60_000),
		begin + "Content-Length: 1000000\r\n\r\n" + strings.Repeat("x", 300_000),
	}
	conns := make([]net.Conn, 5000)
	t.Cleanup(func() {
		for _, conn := range conns {
			if conn != nil {
				conn.Close()
			}
		}
	})
	// The new machine needs several reports meanwhile. The reload also has each old one checked.
	s.edit("count: 2", "count: 3")
	s.run("reload")
	var clients sync.WaitGroup
	for first := range 8 {
		clients.Go(func() {
			for i := first; i < len(conns); i += 8 {
				conn, err := net.DialTimeout("tcp", s.home, patience)
				if !assert.NoError(t, err) {
					return
				}
				conns[i] = conn
				if text := stalls[i%len(stalls)]; text != "" && assert.NoError(t, conn.SetDeadline(time.Now().Add(patience))) {
					io.WriteString(tls.Client(conn, trust), text) // the service may hang up
				}
			}
		})
	}
	clients.Wait()

	s.awaitMachines(3)
	s.awaitStatus("converged")
	assert.Subset(t, s.machines(), before)
	assert.NotRegexp(t, "Suspected|does not report|seems lost", s.log()+s.run("status"))
	peak := s.megabytes("VmHWM")
	t.Logf("the service has used at most %d MB", peak)
	assert.Less(t, peak, 512)
}

// megabytes returns a measure of the memory of the service; see proc_pid_status(5).
func (s *site) megabytes(measure string) int {
	usage, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.service.Process.Pid))
	require.NoError(s.t, err)
	match := regexp.MustCompile(measure + `:\s*(\d+) kB`).FindSubmatch(usage)
	require.NotNil(s.t, match, "the service has ended")
	kilobytes, err := strconv.Atoi(string(match[1]))
	require.NoError(s.t, err)
	return kilobytes >> 10
}
