//go:build proof

// This file deploys web servers behind haproxy, which neither checks its servers nor repeats a request.

package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const webBehindProxy = `  web:
    count: 2
    shape: {image: v1}
    setup: sleep 8; echo 1 >version
    command: counted busybox httpd -f -p "$SWACTOR_HOST:8080"
    healthCommand: curl -fsS "http://$SWACTOR_HOST:8080/version"
  proxy:
    count: 1
    shape: {image: v1}
    needs: [web]
    files: proxy
    command: sh render.sh && exec haproxy -W -db -p "$PHONEHOME/haproxy.pid" -f "$PHONEHOME/haproxy.cfg"
    changeCommand: sh "$SWACTOR_FILES/render.sh" && sh "$SWACTOR_FILES/reload.sh"
    healthCommand: curl -fsS "http://$SWACTOR_HOST/servers"
`

const renderProxy = `{
	printf 'defaults\n mode http\n retries 0\n timeout connect 30s\n timeout client 30s\n timeout server 30s\n'
	printf 'listen web\n bind %s:80\n' "$SWACTOR_HOST"
	echo " http-request return content-type text/plain string $SWACTOR_HOSTS_WEB if { path /servers }"
	echo "$SWACTOR_HOSTS_WEB" | tr , '\n' | sed 's/.*/ server & &:8080/'
} >"$PHONEHOME/haproxy.cfg"
`

// reloadProxy returns only once the new list is in force.
const reloadProxy = `kill -USR2 "$(cat "$PHONEHOME/haproxy.pid")" || exit
until [ "$(curl -fsS "http://$SWACTOR_HOST/servers")" = "$SWACTOR_HOSTS_WEB" ]; do sleep 1; done
sleep 1 # for the requests that the old process still has
`

func TestADeployBehindHaproxyFailsNoRequest(t *testing.T) {
	long(t, []string{"haproxy", "busybox"}, func(l *lab) {
		require.NoError(l, os.Mkdir(path("proxy"), 0o755))
		write(l.T, path("proxy/render.sh"), renderProxy)
		write(l.T, path("proxy/reload.sh"), reloadProxy)
		machines := l.begin(webBehindProxy, 3)
		proxy := machines[slices.IndexFunc(machines, func(m machine) bool { return m.slot == "proxy-0" })]
		withVersion := func(n int) string { return replace(l.T, webBehindProxy, "echo 1", fmt.Sprint("echo ", n)) }

		l.browseDuring(proxy, "a deploy with a slow setup", 2, func() { l.change(withVersion(2)) })
		l.browseDuring(proxy, "a bad program and its undo", 2, func() {
			l.change(replace(l.T, withVersion(2), "httpd -f", "httpd --typo"))
			refusal, err := l.try("wait", "-timeout", patience.String())
			require.Error(l, err)
			require.Contains(l, refusal, "does not work")
			l.killService()
			l.startService()
			time.Sleep(10 * time.Second)
			l.change(withVersion(2))
		})
		l.browseDuring(proxy, "a deploy with kill -9", 3, func() {
			l.change(withVersion(3))
			for _, pause := range []time.Duration{6 * time.Second, 8 * time.Second, 12 * time.Second} {
				time.Sleep(pause)
				l.killService()
				l.startService()
			}
		})
		require.Equal(l, 3, l.rented())
	})
}

// browseDuring sends requests to a proxy until the deploy that act begins is over. All servers then have to have a version.
func (l *lab) browseDuring(proxy machine, name string, want int, act func()) {
	get := func() (version int, err error) {
		request, err := http.NewRequest(http.MethodGet, "http://"+proxy.host()+"/version", nil)
		if err != nil {
			return 0, err
		}
		request.Close = true // or Go would repeat a request whose connection was reused
		err = send(request, &version)
		return version, err
	}
	var results []error
	var browser sync.WaitGroup
	ctx, stop := context.WithCancel(l.Context())
	defer stop()
	browser.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			_, err := get()
			results = append(results, err)
		}
	})
	act()
	l.do("wait", "-timeout", patience.String())
	stop()
	browser.Wait()
	require.NoError(l, errors.Join(results...), name)
	verify.AtLeast(l.T, "requests in "+name+", none of which failed", len(results), 100)
	for range 2 {
		version, err := get()
		require.NoError(l, err)
		require.Equal(l, want, version)
	}
}
