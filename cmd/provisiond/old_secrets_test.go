//go:build linux

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestStatusNamesTheMachinesWithAnOldSecret(t *testing.T) {
	s := newSite(t)
	s.put("token", "first-token")
	s.write(strings.ReplaceAll(`
providers: {here: {local: {}}}
systems: {queue: {command: {survey: [echo, '0']}}}
groups:
  app: {count: 1, healthCommand: ["true"], secretFiles: {TOKEN: token}, command: [sh, -c, 'until rm DIR/exit 2>/dev/null; do sleep 1; done']}
  ci: {jobs: {max: 1, warm: 1}, secretFiles: {TOKEN: token}, command: [sleep, "600"]}
`, "DIR", s.path(".")))
	s.start()
	s.awaitHosts("app", 1)
	s.awaitHosts("ci", 1)
	reloadWith := func(token string) string {
		s.put("token", token)
		s.run("reload")
		return s.run("status")
	}
	const app, ci = "secrets of app have changed since these machines got theirs: app-0. Each gets the new secrets when its command starts again",
		"secrets of ci have changed since these machines got theirs: ci-0. To replace them, and erase their disks"
	assert.NotContains(t, reloadWith("first-token"), "secrets of")
	assert.Contains(t, reloadWith("second-token"), app)
	assert.NotContains(t, reloadWith("first-token"), "secrets of", "the change is undone")
	assert.Contains(t, reloadWith("third-token"), ci)

	s.kill()
	s.start()
	s.awaitStatus(app)
	s.touch("exit")
	s.await("the command has started again, with the new secret", func() bool { return !strings.Contains(s.run("status"), app) })
	assert.Contains(t, s.run("status"), ci)
	s.run("drain", "-force", "ci-0")
	s.await("the worker is replaced", func() bool { return !strings.Contains(s.run("status"), ci) })
}

func TestARotatedSecretStaysHiddenAfterARestart(t *testing.T) {
	s := newSite(t)
	s.put("token", "apple-7Hq2xKp9")
	s.writeGroups(`
  web:
    count: 1
    secretFiles: {TOKEN: token}
    command: echo "connecting with $TOKEN"; exec sleep 600
    healthCommand: echo "refused $TOKEN"; test ! -e DIR/sick
version: 3`)
	s.start()
	s.awaitHosts("web", 1)
	s.kill()
	s.putAll("token", "melon-Z4vv81Lw", "sick", "")
	s.start()
	s.awaitStatus("refused [$TOKEN]")
	logs := s.logs("web", "connecting")
	assert.Contains(t, logs, "connecting with [$TOKEN]")
	assert.NotContains(t, logs+s.log(), "7Hq2xKp9")
}
