//go:build linux

package main

import (
	"context"
	"crypto/tls"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAReloadRefusesNoReport(t *testing.T) {
	s := newSite(t)
	s.write(`providers: {here: {local: {}}}
systems: {queue: {command: {survey: [echo, "1"]}}}
groups:
  one: {command: [sh, -c, 'ln -s "$PHONEHOME/header" ` + s.dir + `; exec sleep 600'], jobs: {max: 1}}
`)
	s.start()
	s.await("the agent runs", func() bool { return s.has("header") })
	header, err := os.ReadFile(filepath.Join(s.dir, "header"))
	require.NoError(t, err)
	credential := strings.Fields(string(header))[2]

	client := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, MaxIdleConnsPerHost: 3}
	defer client.CloseIdleConnections()
	post := func(credential, path, form string) string {
		request, err := http.NewRequest(http.MethodPost, "https://"+s.home+path, strings.NewReader(form))
		if err != nil {
			return err.Error()
		}
		request.Header = http.Header{"Authorization": {"Bearer " + credential}, "Content-Type": {"application/x-www-form-urlencoded"}}
		response, err := client.RoundTrip(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		assert.NoError(t, err)
		return response.Status + " " + string(text)
	}

	var machines sync.WaitGroup
	defer machines.Wait()
	reloading, stop := context.WithCancel(t.Context())
	defer stop()
	for _, c := range []struct{ credential, path, form, want string }{
		{credential, "/", "script=1", "^200 OK #!/bin/sh"},
		{credential, "/agents", "state=running", "^200 OK wait"},
		{"wrong", "/agents", "state=running", "^401 "},
	} {
		machines.Go(func() {
			for assert.Regexp(t, c.want, post(c.credential, c.path, c.form)) && reloading.Err() == nil {
				time.Sleep(time.Millisecond)
			}
		})
	}
	for range 10 {
		s.run("reload")
	}
}

func TestAReloadDoesNotListADeadMachineAsUp(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`
  web:
    count: 2
    command: sleep 9999
    healthCommand: test ! -e ` + s.path("dead-") + `$SWACTOR_HOST
version: 3`)
	s.start()
	s.put("dead-"+s.awaitHosts("web", 2)["web-0"], "")
	s.awaitHosts("web", 1)
	for range 3 {
		s.run("reload")
		require.NotContains(t, s.hosts("web"), "web-0")
	}
}
