package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
	"time"

	"github.com/google/go-github/v93/github"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// loopback dials nothing but this computer.
var loopback = &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
	if host, _, _ := net.SplitHostPort(address); !net.ParseIP(host).IsLoopback() {
		return nil, fmt.Errorf("%s is no loopback address", address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}}

func TestTheServiceRunsAJobOnALocalMachine(t *testing.T) {
	s := newServer(t)
	s.routes.HandleFunc("/work", func(w http.ResponseWriter, r *http.Request) { // for the stand-in of the runner
		s.locked(func() {
			runner := s.runner(r.FormValue("config"))
			if runner != nil {
				runner.online = true
			}
			if runner == nil || s.assign(runner) == nil {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			s.complete(runner)
		})
	})
	web := httptest.NewServer(&s.routes)
	defer web.Close()
	client := must(github.NewClient(github.WithTransport(loopback), github.WithURLs(new(web.URL+"/"), new(web.URL+"/"))))
	env := map[string]string{"GITHUB_TOKEN": "token", "WEBHOOK_SECRET": string(secret), "PHONEHOME_SECRET": rand.Text() + rand.Text()}
	o := must(parseOptions([]string{"-org", "acme", "-repos", "app", "-labels", "self-hosted,big", "-interval", "1s", "-dir", t.TempDir(),
		"sh", "-c", `until curl -fs -d "config=$ACTIONS_RUNNER_INPUT_JITCONFIG" "$0"; do sleep 1; done`, web.URL + "/work"},
		func(name string) string { return env[name] }))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- serve(ctx, o, client, listener) }()

	var j *fakeJob
	var event []byte
	s.locked(func() { j = s.addJob("app", queued); event = j.event() })
	post := func() {
		answer := must(loopback.RoundTrip(delivery("http://"+listener.Addr().String()+"/webhook", "workflow_job", event, secret)))
		defer answer.Body.Close()
		require.Equal(t, 200, answer.StatusCode)
	}
	post()
	require.Eventually(t, func() (done bool) {
		s.locked(func() { done, event = j.status == completed, j.event() })
		return done
	}, 2*time.Minute, 100*time.Millisecond)
	post()
	assert.Eventually(t, func() bool { return len(must(os.ReadDir(o.dir+"/machines"))) == 0 }, 2*time.Minute, 100*time.Millisecond)

	// A job that no runner gets leaves an idle machine for the teardown.
	event = (&fakeJob{id: 1000, repo: "app", status: queued, labels: []string{"big"}}).event()
	post()
	assert.Eventually(t, func() (idle bool) {
		s.locked(func() { idle = len(s.runners) == 1 && s.runners[0].online })
		return idle
	}, 2*time.Minute, 100*time.Millisecond)
	stop()
	assert.ErrorIs(t, <-ended, context.Canceled)

	o.teardown = true
	ctx, stop = context.WithTimeout(t.Context(), 2*time.Minute)
	defer stop()
	assert.NoError(t, serve(ctx, o, client, must(net.Listen("tcp", listener.Addr().String()))))
	assert.Empty(t, must(os.ReadDir(o.dir+"/machines")))
	s.locked(func() { assert.Empty(t, s.runners) })
}

func TestTheServiceNeedsItsSecrets(t *testing.T) {
	for _, missing := range []string{"GITHUB_TOKEN", "WEBHOOK_SECRET", "PHONEHOME_SECRET"} {
		_, err := parseOptions([]string{"-org", "acme", "-repos", "app", "run.sh"}, func(name string) string {
			return map[bool]string{true: "set"}[name != missing]
		})
		assert.ErrorContains(t, err, missing)
	}
}
