// This file starts the real processes of a test: the service, PostgreSQL and haproxy.

package main

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const patience = 8 * time.Minute

func await(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(200 * time.Millisecond) {
		require.Less(t, time.Since(began), patience, "waiting until %s", what)
	}
}

// site is a directory and a loopback address of its own, so that each test can use the ports of the README.
type site struct {
	t                testing.TB
	dir, state, host string
}

var sites atomic.Int32

func newSite(t testing.TB) *site {
	if _, err := exec.LookPath("etcd"); err != nil {
		t.Skip("it needs etcd and etcdctl")
	}
	dir, pid := t.TempDir(), os.Getpid() // a machine ends when its directory is removed
	return &site{t: t, dir: dir, state: dir + "/dbaas.state", host: fmt.Sprintf("127.%d.%d.%d", byte(pid>>8), byte(pid), 1+sites.Add(1))}
}

func (s *site) address(port int) string { return fmt.Sprint(s.host, ":", port) }

// launch starts a process that gets a signal at the end of the test.
func (s *site) launch(c *exec.Cmd, end syscall.Signal) {
	if c.SysProcAttr == nil {
		c.SysProcAttr = new(syscall.SysProcAttr)
	}
	c.SysProcAttr.Pdeathsig = end
	require.NoError(s.t, c.Start())
	s.t.Cleanup(func() { c.Process.Signal(end); c.Wait() }) // it may have ended already
}

// process is one process of the service.
type process struct {
	site     *site
	api, log string
	args     []string
	*exec.Cmd
}

func (s *site) startService(apiPort, homePort int, flags ...string) *process {
	p := &process{site: s, api: s.address(apiPort), log: filepath.Join(s.dir, fmt.Sprint(apiPort, ".log"))}
	p.args = append([]string{"-state", s.state, "-listen", p.api, "-home", s.address(homePort)}, flags...)
	s.t.Cleanup(func() {
		if s.t.Failed() || testing.Verbose() {
			s.t.Logf("the log of %s:\n%s", p.api, must(os.ReadFile(p.log)))
		}
	})
	p.start()
	return p
}

// start returns once the process leads or stands by.
func (p *process) start() {
	log := must(os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))
	defer log.Close()
	before := p.countInLog("standing by")
	p.Cmd = exec.Command(os.Args[0], p.args...)
	p.Env, p.Stderr = append(os.Environ(), asService+"=1"), log
	p.site.launch(p.Cmd, syscall.SIGKILL)
	await(p.site.t, "the service has started", func() bool { return p.leads() || p.countInLog("standing by") > before })
}

func (p *process) countInLog(text string) int {
	return bytes.Count(must(os.ReadFile(p.log)), []byte(text))
}

func (p *process) leads() bool { return statusAt("http://"+p.api+"/healthz") == http.StatusOK }

func (p *process) kill() {
	require.NoError(p.site.t, p.Process.Kill())
	require.ErrorContains(p.site.t, p.Wait(), "killed")
}

func (p *process) stop() {
	require.NoError(p.site.t, p.Process.Signal(syscall.SIGTERM))
	require.NoError(p.site.t, p.Wait())
}

// startPostgres returns the URL of a server that listens only on a socket in its own directory.
func (s *site) startPostgres() string {
	found := must(filepath.Glob("/usr/lib/postgresql/*/bin"))
	if len(found) == 0 {
		s.t.Skip("it needs Debian's package postgresql")
	}
	dir := must(os.MkdirTemp("", "dbaas")) // the user nobody cannot enter t.TempDir
	s.t.Cleanup(func() { os.RemoveAll(dir) })
	var user *syscall.Credential
	if os.Geteuid() == 0 { // the server refuses root
		const nobody = 65534
		user = &syscall.Credential{Uid: nobody, Gid: nobody}
		require.NoError(s.t, os.Chown(dir, nobody, nobody))
	}
	command := func(name string, args ...string) *exec.Cmd {
		c := exec.Command(filepath.Join(found[0], name), args...)
		c.Dir, c.SysProcAttr = dir, &syscall.SysProcAttr{Credential: user}
		return c
	}
	out, err := command("initdb", "-D", "data", "--username=postgres", "--auth=trust", "--no-locale", "--no-sync").CombinedOutput()
	require.NoError(s.t, err, "%s", out)
	s.launch(command("postgres", "-D", "data", "-h", "", "-k", dir, "-p", "5432"), syscall.SIGQUIT)
	url := "postgres://postgres@/postgres?port=5432&host=" + dir
	await(s.t, "PostgreSQL answers", func() bool { return command("pg_isready", "-d", url).Run() == nil })
	return url
}

// startHAProxy changes only the address in haproxy.cfg.
func (s *site) startHAProxy() *os.Process {
	const program = "/usr/sbin/haproxy"
	if _, err := os.Stat(program); err != nil {
		s.t.Skip("it needs Debian's package haproxy")
	}
	config := strings.ReplaceAll(string(must(os.ReadFile("haproxy.cfg"))), "127.0.0.1", s.host)
	require.NoError(s.t, os.WriteFile(s.dir+"/haproxy.cfg", []byte(config), 0o600))
	c := exec.Command(program, "-f", "haproxy.cfg")
	c.Dir, c.Stderr = s.dir, s.t.Output()
	s.launch(c, syscall.SIGKILL)
	return c.Process
}

// etcds returns the directory of each machine with the ID of its etcd process, or with "" if it has none.
func (s *site) etcds() map[string]string {
	all := make(map[string]string)
	for _, machine := range must(filepath.Glob(s.state + "/machines/*-etcd-*")) {
		all[machine] = ""
	}
	for _, file := range must(filepath.Glob("/proc/[0-9]*/cmdline")) {
		args, _ := os.ReadFile(file) // the process may have ended
		for machine := range all {
			if bytes.HasPrefix(args, []byte("etcd\x00")) && bytes.Contains(args, []byte(machine+"/")) {
				all[machine] = filepath.Base(filepath.Dir(file))
			}
		}
	}
	return all
}
