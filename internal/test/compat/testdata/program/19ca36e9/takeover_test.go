// This file upgrades a provisiond whose machines work. The release rents these local machines:
//
//   - db and cache have one each, for a fixed count,
//   - ci has one with the job "long", and a stopped one in its reserve,
//   - old has one with the job "last". That group then leaves the file together with its provider, so only
//     the stored file says how to drain it.

package compat

import (
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
)

const takeoverFile = `run: lab
home: {url: "https://@home/fleet", interval: 500ms}
page: {listen: "@page"}
systems:
  git: {gitea: {url: "@gitea", scope: acme, tokenFile: token, webhookSecretFile: webhook}}
providers:
  here: {local: {}}
` + leavingProvider + `groups:
  db: {provider: here, count: 1, command: [sh, -c, 'echo >>@dir/starts; exec sleep 900'], readyCommand: [test, -e, "@dir/starts"]}
  cache: {provider: here, count: 1, command: [sleep, "900"]}
  ci: {provider: here, command: ["@dir/runner"], secretFiles: {REGISTRY_PASSWORD: registry}, jobs: {labels: [linux], max: 2, reserve: 1, idleTime: 1s}}
`

const (
	leavingProvider = "  there: {local: {}}\n"
	leavingGroup    = `  old: {provider: there, command: ["@dir/runner"], secretFiles: {REGISTRY_PASSWORD: registry}, jobs: {labels: [old], max: 1}}` + "\n"
)

func TestTakeover(t *testing.T) {
	release, checkout := *oldService, *newService
	s := newSite(t)
	gitea := newForge(s)
	for name, secret := range map[string]string{"token": "gitea", "webhook": "hook", "registry": "registry"} {
		s.write(name, secret+"\n")
	}
	file := strings.Replace(takeoverFile, "@gitea", gitea.url, 1)
	s.configure(file + leavingGroup)
	gitea.submit("long", "linux")
	gitea.submit("last", "old")
	s.start(release)
	db := s.awaitReady(release, "db")
	busy, stopped := s.awaitWork(release)
	s.await("the last job runs", func() bool { return gitea.runnerOf("last") != "" })
	s.configure(strings.Replace(file, leavingProvider, "", 1))
	s.expect(0, release, "reload")
	var leaving slotStatus
	s.await("the group that leaves drains", func() bool {
		slots := s.ask(release).slotsOf("old")
		s.assert(len(slots) == 1, "the group keeps the machine of its job")
		leaving = slots[0]
		return leaving.State == "draining"
	})
	password, identity := strings.TrimSpace(string(read(t, s.state+"/page-password"))), read(t, s.state+"/identity.pem")
	s.usePorts(password, identity)

	// An upgrade first installs the new program, and then restarts the service.
	s.useCommands(checkout)
	s.await("only the five machines are left", func() bool { return len(s.machines()) == 5 })
	machines := s.machines()
	s.stop(syscall.SIGKILL)
	s.start(checkout)
	s.await("the checkout sees the jobs and the reserve", func() bool {
		s.expectMachines(release, db, busy, stopped, leaving)
		nowBusy, nowStopped := s.work(release)
		return nowBusy == busy && nowStopped == stopped
	})
	s.assert(slices.Equal(s.machines(), machines), "the takeover neither rents nor destroys a machine")
	s.usePorts(password, identity)
	s.useCommands(release)

	gitea.submit("next", "linux") // the group is full, so it cannot rent another machine
	s.await("the next job runs", func() bool {
		s.expectMachines(checkout, db, busy, stopped, leaving)
		return gitea.runnerOf("next") != ""
	})
	s.assert(gitea.runnerOf("next") == stopped.Agent, "the job runs on the machine that the release has stopped")
	s.edit("max: 2, reserve: 1", "max: 3")
	must(t, s.process.Signal(syscall.SIGHUP))
	s.await("SIGHUP has applied the file", func() bool { return slices.Contains(s.ask(checkout).Cluster.Pools, groupSize{Group: "ci", Max: 3}) })

	for _, job := range []string{"last", "long", "next"} {
		gitea.finish(job)
	}
	s.await("only the fixed groups have machines", func() bool { return s.ask(checkout).Cluster.Status.Converged && len(s.machines()) == 2 })
	s.expectMachines(checkout, db)
	s.assert(string(read(t, s.dir+"/starts")) == "\n", "the command of the fixed group was started once")
	s.assert(s.stop(syscall.SIGTERM) == 0 && len(s.machines()) == 2, "SIGTERM ends the service with 0, and leaves the machines")
}

// work returns the slots of ci if it has just a busy machine and a stopped one.
func (s *site) work(program string) (busy, stopped slotStatus) {
	slots := s.ask(program).slotsOf("ci")
	b := slices.IndexFunc(slots, func(slot slotStatus) bool { return slot.State == "ready" && slot.Activity == "busy" })
	i := slices.IndexFunc(slots, func(slot slotStatus) bool { return slot.State == "ready" && slot.Power == "stopped" })
	if len(slots) != 2 || b < 0 || i < 0 {
		return busy, stopped
	}
	return slots[b], slots[i]
}

func (s *site) awaitWork(program string) (busy, stopped slotStatus) {
	s.t.Helper()
	s.await("ci has a busy machine and a stopped one", func() bool {
		busy, stopped = s.work(program)
		return busy.Agent != ""
	})
	return busy, stopped
}

// expectMachines expects that the slots still have their machines. A machine that was ready must also be up to date.
func (s *site) expectMachines(program string, slots ...slotStatus) {
	s.t.Helper()
	now := s.ask(program).Slots
	for _, was := range slots {
		i := slices.IndexFunc(now, func(is slotStatus) bool { return is.Machine == was.Machine })
		if i < 0 {
			s.t.Fatalf("the machine of %s is forgotten or gone; the slots are %+v", was.Node, now)
		}
		if was.State == "ready" && slices.Contains([]string{"outdated", "draining", "destroying", "failed"}, now[i].State) {
			s.t.Fatalf("the machine of %s is replaced: it is %s", was.Node, now[i].State)
		}
	}
}

// useCommands gives the commands of one build to the service of the other, and checks their effects.
func (s *site) useCommands(program string) {
	s.t.Helper()
	for _, line := range []string{"status", "check", "plan", "reload -config " + s.dir + "/provisiond.yaml", "retry db"} {
		s.expect(0, program, line)
	}
	s.edit("count: 1", "count: many")
	for _, line := range []string{"plan", "reload", "retry nobody", "drain nobody", "teardown", "teardown -force -yes"} {
		s.expect(1, program, line)
	}
	s.edit("count: many", "count: 1")

	for _, step := range []struct {
		line        string
		paused, all bool
	}{{"pause", true, false}, {"pause -all", true, true}, {"resume", false, false}} {
		s.expect(0, program, step.line)
		s.await(step.line+" has its effect", func() bool {
			status := s.ask(program).Cluster.Status
			return status.Paused == step.paused && status.PausedAll == step.all
		})
	}

	cache := s.awaitReady(program, "cache")
	s.expect(0, program, "drain "+cache.Node)
	s.await("drain has replaced the machine", func() bool { return s.awaitReady(program, "cache").Machine != cache.Machine })
}

// usePorts calls what Prometheus, a browser, Gitea and the machines call, with the secrets that the release has drawn.
func (s *site) usePorts(password string, identity []byte) {
	s.t.Helper()
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: x509.NewCertPool()}}
	s.assert(transport.TLSClientConfig.RootCAs.AppendCertsFromPEM(identity), "identity.pem has a certificate")
	expect := func(want int, method, url, body string, header http.Header) string {
		s.t.Helper()
		got, text := s.send(transport, method, url, body, header)
		if got != want {
			s.t.Fatalf("%s %s has status %d, want %d: %s", method, url, got, want, text)
		}
		return text
	}
	login := http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte("anybody:"+password))}}
	for _, route := range []string{"/", "/status.json", "/slots.json", "/log.json?id=db-0", "/metrics"} {
		expect(http.StatusUnauthorized, "GET", "http://"+s.page+route, "", http.Header{})
		expect(http.StatusOK, "GET", "http://"+s.page+route, "", login)
	}
	s.assert(strings.Contains(expect(http.StatusOK, "GET", "http://"+s.page+"/metrics", "", login), `state="stopped"`), "the metrics have the reserve")

	const event = `{"action": "queued"}`
	signature := hmac.New(sha256.New, []byte("hook"))
	signature.Write([]byte(event))
	expect(http.StatusNoContent, "POST", "https://"+s.home+"/fleet/webhook/git", event,
		http.Header{"X-Gitea-Event": {"workflow_job"}, "X-Gitea-Signature": {hex.EncodeToString(signature.Sum(nil))}})
}
