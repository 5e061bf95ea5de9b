//go:build proof

// This file runs the example of provisiond init web, whose haproxy neither checks its servers nor repeats a request.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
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
		l.writeExample("web")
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

func serversAmong(machines []machine) []machine {
	return slices.DeleteFunc(machines, func(m machine) bool { return !strings.HasPrefix(m.slot, "web-") })
}

// requestDuring sends requests to a proxy while act stops some of its servers. None may fail.
func (l *lab) requestDuring(proxy machine, name string, act func()) {
	var results []error
	var client sync.WaitGroup
	ctx, stop := context.WithCancel(l.Context())
	defer stop()
	client.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			results = append(results, requestGreeting(proxy))
		}
	})
	act()
	stop()
	client.Wait()
	failures := slices.DeleteFunc(slices.Clone(results), func(err error) bool { return err == nil })
	assert.NotEmpty(l, results, name)
	assert.NoError(l, errors.Join(failures[:min(len(failures), 3)]...), "%d of %d requests failed in %s", len(failures), len(results), name)
	verify.Note(l, "requests behind haproxy in "+name, len(results))
}

func requestGreeting(proxy machine) error {
	// Go would repeat a request whose connection was reused.
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: patience}
	response, err := client.Get("http://" + proxy.host() + ":8080")
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && !strings.HasPrefix(string(body), "Hello from web-") {
		return fmt.Errorf("%s: %q", response.Status, body)
	}
	return err
}
