package main

import (
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// newPostgres returns the URL of a server that is down, and a function that starts it.
func newPostgres(t *testing.T) (url string, start func() (crash func())) {
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if len(found) == 0 {
		t.Skip("needs Debian's package postgresql")
	}
	dir, err := os.MkdirTemp("", "runners") // the user nobody cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	attributes := &syscall.SysProcAttr{Pdeathsig: syscall.SIGQUIT}
	if os.Geteuid() == 0 { // the server refuses root
		attributes.Credential = &syscall.Credential{Uid: 65534, Gid: 65534}
		require.NoError(t, os.Chown(dir, 65534, 65534))
	}
	command := func(name string, args ...string) *exec.Cmd {
		c := exec.Command(filepath.Join(found[0], name), append(args, "-D", "data")...)
		c.Dir, c.SysProcAttr = dir, attributes
		return c
	}
	out, err := command("initdb", "--username=postgres", "--auth=trust", "--no-locale", "--no-sync").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return "postgres://postgres@/postgres?port=5432&host=" + dir, func() func() {
		server := command("postgres", "-h", "", "-k", dir, "-p", "5432", "-F")
		require.NoError(t, server.Start())
		crash := func() { server.Process.Signal(syscall.SIGQUIT); server.Wait() } // it may have ended already
		t.Cleanup(crash)
		return crash
	}
}

// ProvisioningStoreFailing needs its gauge for five minutes, which is long after the lease has ended.
func TestAnOutageOfPostgresShowsEverywhere(t *testing.T) {
	t.Parallel()
	site := newSite(t, batch)
	url, startPostgres := newPostgres(t)
	site.postgres = url
	p := site.startUntil(`msg=listening address=(.*)\n`)
	requireOutage := func() {
		site.await(func() bool {
			answer := p.ask("/groups/batch/jobs")
			return strings.HasPrefix(answer, "503 this process stands by: ") && strings.Contains(answer, "failed to connect")
		})
		require.Regexp(t, "(?s)^503 .*failed to connect", p.ask("/fleet/status.json"))
		require.Regexp(t, "(?s)^503 .*<html", p.ask("/fleet/"))
		require.Equal(t, "503 service unavailable\n", p.ask("/fleet/healthz"))
		require.Contains(t, p.ask("/metrics"), "\nprovisioning_store_failing 1\n")
		require.Contains(t, p.ask("/metrics"), "\nprovisioning_running 0\n")
	}
	requireOutage()
	crash := startPostgres()
	require.Contains(t, p.call(http.StatusOK, "PUT", "/groups/batch/jobs/a", "true"), `"exit":0`)
	require.Contains(t, p.ask("/metrics"), "\nprovisioning_store_failing 0\n")
	require.Equal(t, "200 ok\n", p.ask("/fleet/healthz"))
	crash()
	requireOutage()
}
