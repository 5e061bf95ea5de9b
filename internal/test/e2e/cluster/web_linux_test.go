//go:build proof

// This file runs the example of provisiond init web. Its haproxy checks no server, and here it repeats no request either.

package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

func TestNoPlannedStopBehindHaproxyFailsARequest(t *testing.T) {
	isolated(t, []string{"haproxy", "python3"}, func(l *lab) {
		l.writeWebExample()
		l.startService()
		servers := serversAmong(l.settle(4))
		l.do("wait", "-timeout", patience.String())
		proxy := l.awaitHead("proxy")
		config := glob(l.T, path("disk-"+proxy.id, "phonehome-*", "haproxy.cfg"))
		require.Len(l, config, 1)
		require.Regexp(l, `(?m)^ +retries 0$`, read(l.T, config[0]))
		require.NotRegexp(l, `(?m)^[^#]*\b(redispatch|check)\b`, read(l.T, config[0]))

		reload := func(edits ...string) {
			l.edit(edits...)
			l.do("reload")
		}
		l.requestDuring(proxy, "a lower count", func() {
			reload("count: 3", "count: 2")
			servers = serversAmong(l.settle(3, servers[2]))
		})
		l.requestDuring(proxy, "a drain", func() {
			l.drain(servers[0])
			servers = serversAmong(l.settle(3, servers[0]))
		})
		l.requestDuring(proxy, "a new image", func() {
			reload("image: v1", "image: v2")
			servers = serversAmong(l.settle(3, servers...))
		})
		l.requestDuring(proxy, "a maximum age", func() {
			reload("count: 2", "health: {maxAgeSeconds: 30}\n    count: 2")
			await(l.T, "a server is gone", func() error {
				return unless(slices.ContainsFunc(servers, func(m machine) bool { return !m.isBilled() }), "all are billed")
			})
		})
	})
}

// A site of two servers can spare only one, so each of these stops has to wait for another.
func TestStopsThatOverlapBehindHaproxyFailNoRequest(t *testing.T) {
	isolated(t, []string{"haproxy", "python3"}, func(l *lab) {
		l.writeWebExample()
		l.edit("count: 3", "count: 2")
		l.startService()
		servers := serversAmong(l.settle(3))
		l.do("wait", "-timeout", patience.String())
		proxy := l.awaitHead("proxy")

		l.requestDuring(proxy, "a drain of both servers", func() {
			l.drain(servers...)
			servers = serversAmong(l.settle(3, servers...))
		})
		// The deploy begins with one of the two, so the drain meets both the server that restarts and the one that serves.
		for i := range servers {
			l.requestDuring(proxy, fmt.Sprintf("a drain of server %d during a deploy", i), func() {
				program := read(l.T, path("web/server.py")) + "# This line makes a new version.\n"
				write(l.T, path("web/server.py"), program)
				l.do("reload", "web")
				_, err := l.try("wait", "-timeout", "1s")
				require.Error(l, err, "the deploy is over before the drain")
				l.drain(servers[i])
				l.do("wait", "-timeout", patience.String())
				servers = serversAmong(l.settle(3, servers[i]))
			})
		}
	})
}

// The test plays the service, and replaces all servers at once. So no server of the old worker is left.
func TestConnectionsToHaproxyOutlastAllItsServers(t *testing.T) {
	isolated(t, []string{"haproxy", "python3"}, func(l *lab) {
		l.writeWebExample()
		const proxy = "127.0.1.1"
		script := func(name, server string) []string {
			// This is the lowest limit on open files that is in common use.
			return []string{"prlimit", "--nofile=1024", "env", "PHONEHOME=" + path(), "SWACTOR_FILES=" + path("web-proxy"),
				"SWACTOR_HOST=" + proxy, "SWACTOR_HOSTS_WEB=" + server, "sh", path("web-proxy", name)}
		}
		serve := func(host string) *exec.Cmd {
			server := start(l.T, "server", "env", "SWACTOR_NODE=web-0", "SWACTOR_HOST="+host, "python3", path("web", "server.py"))
			await(l.T, host+" answers", func() error { return requestGreeting(host + ":8000") })
			return server
		}
		server := serve("127.0.1.2")
		start(l.T, "haproxy", script("start.sh", "127.0.1.2")...)
		await(l.T, "the proxy answers", func() error { return requestGreeting(proxy + ":8080") })

		visitors := l.connect(proxy, openConnections)
		for i := range openConnections / 2 { // the others have yet to send their first request
			require.NoError(l, visitors[i].requestGreeting())
		}
		crowd := l.connect(proxy, 100) // more than the proxy takes, which must not keep reload.sh from its status
		serve("127.0.1.3")
		reload := script("reload.sh", "127.0.1.3")
		await(l.T, "the proxy has reloaded", func() error { return exec.Command(reload[0], reload[1:]...).Run() })
		require.NoError(l, server.Process.Kill())
		require.EqualError(l, server.Wait(), "signal: killed")
		for _, v := range slices.Concat(crowd, visitors) {
			require.NoError(l, v.requestGreeting())
			require.NoError(l, v.Close())
		}
	})
}

// openConnections is how many visitors keep a connection to the proxy.
const openConnections = 420

// writeWebExample turns off the retries, which could hide a failure, and the timeout that would end an idle connection.
func (l *lab) writeWebExample() {
	l.Helper()
	l.writeExample("web")
	l.editFile("web-proxy/configure.sh", "retries 2\n  option redispatch 1", "retries 0", "timeout client 30s", "timeout client 1h")
}

// visitor is a client that keeps its connection, and cannot repeat a request.
type visitor struct {
	net.Conn
	answers *bufio.Reader
}

func (l *lab) connect(proxy string, count int) (visitors []visitor) {
	l.Helper()
	for range count {
		conn, err := net.DialTimeout("tcp", proxy+":8080", patience)
		require.NoError(l, err)
		visitors = append(visitors, visitor{conn, bufio.NewReader(conn)})
	}
	return visitors
}

// requestGreeting reconnects only after an answer has announced the end of the connection.
func (v *visitor) requestGreeting() error {
	_, err := io.WriteString(v, "GET / HTTP/1.1\r\nHost: site\r\n\r\n")
	if err := errors.Join(err, v.SetReadDeadline(time.Now().Add(patience))); err != nil {
		return err
	}
	response, err := http.ReadResponse(v.answers, nil)
	if err != nil {
		return err
	}
	if err := readGreeting(response); err != nil || !response.Close {
		return err
	}
	conn, err := net.DialTimeout("tcp", v.RemoteAddr().String(), patience)
	if err != nil {
		return err
	}
	old := v.Conn
	*v = visitor{conn, bufio.NewReader(conn)}
	return old.Close()
}

func serversAmong(machines []machine) []machine {
	return slices.DeleteFunc(machines, func(m machine) bool { return !strings.HasPrefix(m.slot, "web-") })
}

// requestDuring sends requests to a proxy while act stops some of its servers. None may fail. Half of them come on new
// connections, and half on those that visitors keep open.
func (l *lab) requestDuring(proxy machine, name string, act func()) {
	visitors := l.connect(proxy.host(), openConnections)
	var results []error
	var client sync.WaitGroup
	ctx, stop := context.WithCancel(l.Context())
	defer stop()
	client.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			results = append(results, requestGreeting(proxy.host()+":8080"), visitors[i%len(visitors)].requestGreeting())
			time.Sleep(100 * time.Millisecond)
		}
	})
	act()
	stop()
	client.Wait()
	for i := range visitors {
		results = append(results, visitors[i].requestGreeting())
		require.NoError(l, visitors[i].Close())
	}
	failures := slices.DeleteFunc(slices.Clone(results), func(err error) bool { return err == nil })
	assert.NotEmpty(l, results, name)
	assert.NoError(l, errors.Join(failures[:min(len(failures), 3)]...), "%d of %d requests failed in %s", len(failures), len(results), name)
	verify.Note(l, "requests behind haproxy in "+name, len(results))
}

func requestGreeting(address string) error {
	// Go would repeat a request whose connection was reused.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	response, err := client.Get("http://" + address)
	if err != nil {
		return err
	}
	return readGreeting(response)
}

func readGreeting(response *http.Response) error {
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !strings.HasPrefix(string(body), "Hello from web-") {
		return fmt.Errorf("%s: %q", response.Status, body)
	}
	return err
}
