// This file runs the setup, as members/scripts/setup.sh does.

package memberstest

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// setupNotes are on the disk.
type setupNotes struct {
	// setUp names the last setup that has succeeded, until another one begins. From then on, former does.
	setUp, former string
	inputs        map[string]string // of that setup; see inputOf
	waived        bool              // it has failed when it was repeated for an undo
	isFounder     bool              // until its command starts
}

func (p *program) setupName() string { return fmt.Sprintf("%s %q", p.filesDigest, p.setup) }

// inputOf tells an empty variable from one that is not set.
func (p *program) inputOf(name, secrets string) string {
	value, isSet := variables(p.env + " " + secrets)[name]
	return when(isSet, "="+value)
}

func (n *setupNotes) retireSetup() { n.setUp, n.former = "", cmp.Or(n.setUp, n.former) }

func (n *setupNotes) hasSameInputs(p *program, secrets string) bool {
	for name, input := range n.inputs {
		if input != p.inputOf(name, secrets) {
			return false
		}
	}
	return true
}

// followInputs gives a new name its present value. After a reboot, it has no secrets until the command starts.
func (s *script) followInputs() {
	lacksSecrets := s.NeedsSecrets && s.secrets == ""
	if s.Release != "" && !s.preparing && !lacksSecrets {
		names := strings.Fields(s.Told["swactor_inputs"])
		if s.HasRule("all-inputs") {
			names = slices.AppendSeq(names, maps.Keys(s.inputs))
		}
		s.writeInputs(names, s.inputs)
	}
}

func (s *script) writeInputs(names []string, known map[string]string) {
	s.inputs = nil
	if len(names) > 0 {
		s.inputs = make(map[string]string)
	}
	for _, name := range names {
		input, isKnown := known[name]
		if !isKnown {
			input = s.command.inputOf(name, s.secrets)
		}
		s.inputs[name] = input
	}
}

// compareInputs precedes a new release.
func (s *script) compareInputs() {
	if !s.hasSameInputs(s.hooks, s.Told["secrets"]) {
		s.retireSetup()
	}
}

// prepare launches the setup, or the command if that counts as done.
func (s *script) prepare() {
	if s.isFounder {
		s.setFounding("1")
	}
	s.env = s.environment(s.command, s.filesDir())
	if len(s.command.setup) == 0 || s.setUp == s.command.setupName() {
		s.launchCommand()
		return
	}
	s.retireSetup()
	env := map[string]string{"DEBIAN_FRONTEND": "noninteractive"}
	maps.Copy(env, s.env)
	s.isPreparing.Store(true)
	s.job, s.preparing, s.waived = s.launch(s.command.setup, env), true, false
}

func (s *script) launchCommand() {
	s.isPreparing.Store(false)
	s.job, s.preparing, s.isFounder = s.launch(s.command.command, s.env), false, false
}

func (s *script) finishSetup() {
	switch {
	case s.job.status() == 0:
		s.setUp, s.former = s.command.setupName(), ""
		s.writeInputs(slices.AppendSeq(strings.Fields(s.Told["swactor_inputs"]), maps.Keys(s.inputs)), nil)
		s.disk.noteBuilt(s.filesDir(), s.installed)
	case s.former == s.command.setupName() && s.hasSameInputs(s.command, s.secrets):
		s.waived = true
	default:
		s.noteExit()
		return
	}
	s.launchCommand()
}

func (s *script) isWaived() bool { return s.waived && len(s.command.setup) > 0 }

// acceptSetup follows a good check.
func (s *script) acceptSetup() {
	if s.isWaived() && s.former != "" {
		s.setUp, s.former = s.former, ""
	}
}
