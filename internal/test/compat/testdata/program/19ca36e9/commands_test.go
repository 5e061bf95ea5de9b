// This file checks the command line of provisiond, and the commands that end a run or need no service.

package compat

import (
	"context"
	"os"
	"strings"
	"syscall"
	"testing"
)

const workerFile = `run: lab
home: {url: "https://@home", interval: 500ms}
page: {listen: "@page"}
providers: {here: {local: {}}}
groups:
  worker: {count: 1, command: [sleep, "900"]}
`

// startWorker returns a site whose service has one ready machine.
func startWorker(t *testing.T, program string) *site {
	s := newSite(t)
	s.configure(workerFile)
	s.start(program)
	s.awaitReady(program, "worker")
	return s
}

func TestCommands(t *testing.T) {
	release, checkout := *oldService, *newService
	for name, test := range map[string]func(*testing.T){
		"statuses-of-the-release":   func(t *testing.T) { testExitStatuses(t, release) },
		"statuses-of-the-checkout":  func(t *testing.T) { testExitStatuses(t, checkout) },
		"teardown-of-the-release":   func(t *testing.T) { testTeardown(t, checkout, release) },
		"teardown-of-the-checkout":  func(t *testing.T) { testTeardown(t, release, checkout) },
		"teardown-without-service":  func(t *testing.T) { testTeardownAlone(t, "teardown -yes") },
		"teardown-without-identity": func(t *testing.T) { testTeardownAlone(t, "teardown -force -yes", "identity.pem", "store.db") },
		"interrupted-trial":         testInterruptedTrial,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
}

func testExitStatuses(t *testing.T, program string) {
	s := newSite(t)
	s.expect(1, program, "check -config provisiond.yaml") // without the flag, it would look in /etc
	s.expect(0, program, "init")
	s.assert(s.has("provisiond.yaml"), "init writes provisiond.yaml")
	for _, line := range []string{"help", "usage", "-h", "status -help", "check", "-config provisiond.yaml check", "check -timeout 1m", "init -config other.yaml"} {
		s.expect(0, program, line)
	}
	for _, line := range []string{"init", "status", "plan", "reload", "drain a", "retry a", "pause", "resume", "teardown", "check -rent nobody"} {
		s.expect(1, program, line)
	}
	for _, line := range []string{"", "no-such-command", "status -no-such-flag", "drain", "retry", "check -timeout soon"} {
		s.expect(2, program, line)
	}

	// The page and the machines cannot share a port. That shows the default ports without a listener on them.
	for text, want := range map[string]int{
		`home: {url: "http://127.0.0.1:8480"}`:                                 1,
		`home: {url: "http://127.0.0.1:8481"}`:                                 0,
		`home: {url: "https://a.invalid"}` + "\npage: {listen: 127.0.0.1:443}": 1,
		`home: {url: "https://a.invalid"}` + "\npage: {listen: 127.0.0.1:444}": 0,
	} {
		s.configure("run: lab\ngroups: {}\n" + text)
		s.expect(want, program, "check")
	}
}

func testTeardown(t *testing.T, service, command string) {
	s := startWorker(t, service)
	s.expect(0, command, "teardown -yes")
	s.assert(s.awaitExit() == 0 && len(s.machines()) == 0, "a teardown gives the machine back, and ends the service with 0")
	s.expect(0, *newService, "run") // any other status would make systemd start it again and again
	s.assert(len(s.machines()) == 0, "a run stays torn down")
}

func testTeardownAlone(t *testing.T, line string, lostFiles ...string) {
	s := startWorker(t, *oldService)
	s.stop(syscall.SIGKILL)
	for _, name := range lostFiles {
		must(t, os.Remove(s.state+"/"+name))
	}
	s.expect(0, *newService, line)
	s.assert(len(s.machines()) == 0, "the machine of the release is given back")
}

// The machine of the trial drains until the file "finish" exists, so the release is killed while it is billed.
func testInterruptedTrial(t *testing.T) {
	s := newSite(t)
	s.write("slow", "#!/bin/sh\ncd \"${0%/*}\"\ntrap 'echo >asked' TERM\necho >traps\nuntil [ -e finish ]; do sleep 0.3; done\n")
	s.configure(strings.Replace(workerFile, `[sleep, "900"]`, `["@dir/slow"], readyCommand: [test, -e, "@dir/traps"]`, 1))
	s.launch(s.command(context.Background(), *oldService, "check", "-rent", "worker"))
	s.await("the trial drains its machine", func() bool { return s.has("asked") })
	s.stop(syscall.SIGKILL)
	s.assert(len(s.machines()) == 1, "the trial has left its machine")
	s.write("finish", "")
	s.configure(workerFile)
	s.expect(0, *newService, "check -rent worker -timeout 2m")
	s.assert(len(s.machines()) == 0, "the next trial gives that machine back, and its own")
}

// TestDatabase needs the server of check.sh.
func TestDatabase(t *testing.T) {
	s := newSite(t)
	s.write("database", os.Getenv("COMPAT_POSTGRES")+" dbname=postgres")
	s.configure(workerFile + "store: {postgresFile: database}\n")
	s.start(*oldService)
	worker := s.awaitReady(*oldService, "worker")
	s.assert(s.stop(syscall.SIGTERM) == 0, "SIGTERM ends the service with 0") // after a kill, the next one would wait for the lease

	s.expect(0, *newService, "check")
	s.edit("run: lab", "run: other") // only the file "run" knows the last name
	s.expect(1, *newService, "check")
	s.edit("run: other", "run: lab")
	s.start(*newService)
	s.expectMachines(*newService, worker)
}
