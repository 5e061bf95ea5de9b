// This file adds to the machines of a world what the script does for a program and for outputs.

package tasks

import (
	"archive/tar"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
)

// disk is what a machine keeps of its programs.
type disk struct {
	release, hooks, check string
	words                 map[string]string // of each program that it has fetched
	ran                   []string          // the command of each start
	stopped               bool

	run      string // of the outputs
	unsent   bool
	failures int
}

// word returns one of the commands of a program. Each has a single word here.
func (d *disk) word(digest, name string) string {
	return strings.Trim(variables(d.words[digest])["program_"+name], `'\`)
}

func (d *disk) command() string { return d.ran[len(d.ran)-1] }

// withPrograms plays a story in which the command "crash" exits, and the check "broken" fails.
func withPrograms(t *testing.T, story func(*world)) {
	withNewScript(t, func(w *world) {
		w.takesPrograms = true
		w.exit = func(m *machine) (int, bool) { return 1, m.command() == "crash" }
		w.healthy = func(m *machine) bool { return m.passesOtherThan("broken") }
		story(w)
	})
}

// passesOtherThan lets a new check take over once it passes.
func (d *disk) passesOtherThan(broken string) bool {
	if d.word(d.hooks, "health") != broken {
		d.check = d.hooks
	}
	return d.word(d.check, "health") != broken
}

// setProgram gives a group a program in place of its boot.
func (w *world) setProgram(id provisioning.NodeGroupID, command, health string) *members.Program {
	p := &members.Program{Commands: members.Commands{Command: []string{command}, Health: []string{health}}}
	for i := range w.groups {
		if g := &w.groups[i]; g.ID == id {
			g.Edition, g.Program = 3, p
		}
	}
	if len(w.machines) == 0 {
		w.config.Shape.Group(id).Boot = provisioning.BootSpec{}
	}
	return p
}

func (w *world) programFields(m *machine) string {
	if !w.takesPrograms {
		return ""
	}
	m.stopped = m.stopped && m.health != "passed"
	bit := map[bool]string{true: "1"}
	return fmt.Sprintf("&release=%s&program=%s&check=%s&unsent=%s&failed=%d&stopped=%s", m.release, m.hooks, m.check, bit[m.unsent], m.failures, bit[m.stopped])
}

// transfer fetches what an answer names, and delivers a file for the last try.
func (w *world) transfer(m *machine, answer map[string]string) {
	m.stopped = m.stopped || answer["order"] == "stop" && m.running
	if digest := answer["swactor_program"]; digest != "" && digest != m.hooks {
		if text := w.post(m, "/home/members?program="+digest, ""); text != "" {
			m.words[digest], m.hooks = text, digest
		}
	}
	if !m.unsent || m.running || w.routes == nil {
		return
	}
	var stream strings.Builder
	archive := tar.NewWriter(&stream)
	assert.NoError(w.t, archive.WriteHeader(&tar.Header{Name: fmt.Sprintf("%s-%d-%d", m.command(), uint64(m.key.Attempt), m.starts), Mode: 0o644}))
	assert.NoError(w.t, archive.Close())
	if m.failures++; w.post(m, "/home/members?outputs="+m.run, stream.String()) != "" {
		m.unsent, m.failures = false, 0
	}
}

// install prepares a start, and reports whether the machine has anything to start.
func (m *machine) install(answer map[string]string) bool {
	const commandArg = 5
	switch release := answer["swactor_release"]; {
	case m.unsent:
		return false
	case release != "":
		m.release, m.ran = release, append(m.ran, m.word(m.hooks, "command"))
	case m.started:
		m.ran = append(m.ran, m.command())
	case len(m.spec.Boot.Args) == commandArg:
		return false
	default:
		m.ran = append(m.ran, "boot")
	}
	if !m.started {
		m.check = m.hooks
	}
	m.run = answer["swactor_outputs"]
	m.unsent = m.run != ""
	return true
}
