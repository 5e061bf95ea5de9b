package sshboot

import (
	"cmp"
	"embed"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

//go:embed scripts
var files embed.FS

// Environment variables of an agent and of the verify commands.
const (
	RunVariable     = "SWACTOR_RUN"
	NodeVariable    = "SWACTOR_NODE"
	AttemptVariable = "SWACTOR_ATTEMPT"
	AddressVariable = "SWACTOR_ORCH_ADDR" // where to join
	// TokenVariable is the name of a file with the join token. Only the agent has
	// it. Other processes may read environments.
	TokenVariable = "SWACTOR_JOIN_TOKEN_FILE"
)

// ExitRefused is the exit status of an agent that the swarm has refused.
const ExitRefused = 3

const (
	// exitEnded is the exit status of follow.sh after the end of the agent.
	exitEnded = 3
	// maxSources is how many files can be followed beside the output of the
	// agent. firstDescriptor is the file descriptor of the first. A shell has 10.
	maxSources, firstDescriptor = 5, 5
)

// variables are variables of a shell.
type variables map[string]string

// assign returns the commands that set the variables. Each begins with prefix.
func (v variables) assign(prefix string) string {
	var b strings.Builder
	for _, name := range slices.Sorted(maps.Keys(v)) {
		fmt.Fprintf(&b, "%s%s=%s\n", prefix, name, remote.Quote(v[name]))
	}
	return b.String()
}

// Script returns a script that sets variables and runs text. The text can use the
// functions of scripts/common.sh. Its comment lines are left out, because the machine
// reads a script byte by byte.
func Script(set map[string]string, text string) string {
	return variables(set).assign("") + file("common") + commentLines.ReplaceAllString(text, "")
}

var commentLines = regexp.MustCompile(`(?m)^\t*#.*\n`)

func file(name string) string {
	text, err := files.ReadFile("scripts/" + name + ".sh")
	if err != nil {
		panic(err) // the file is embedded
	}
	return commentLines.ReplaceAllString(string(text), "")
}

// script returns a script for the session of an attempt.
func (m *Machine) script(key provisioning.ExternalKey, name string, set variables) string {
	place := m.Place
	if place == "" {
		place = fmt.Sprintf("d=$PWD/.swactor/%[1]s work=$PWD mark=SWACTOR_SESSION=%[1]s\nheld() { mkdir -p \"$d\"; }\n", Session(key))
	}
	functions := file("agent")
	if name == "drain" {
		functions += file("terminate")
	}
	return Script(set, place+functions+file(name))
}

func (s *session) script(name string, set variables) string {
	return s.machine.script(s.attempt.Key, name, set)
}

// environment returns the environment of the agent and the verify commands.
func (s *session) environment() variables {
	key, env := s.attempt.Key, make(variables)
	maps.Copy(env, s.attempt.Spec.Boot.Env)
	maps.Copy(env, s.machine.Env)
	maps.Copy(env, variables{
		RunVariable: string(key.Run), NodeVariable: string(key.Node), AttemptVariable: strconv.FormatUint(uint64(key.Attempt), 10),
		AddressVariable: cmp.Or(s.attempt.Spec.SwarmJoin.OrchSwactorAddr, s.backend.config.Address),
	})
	delete(env, TokenVariable) // run.sh sets it
	return env
}

// commandVariables returns the variables of a script that runs a command of the user.
func (s *session) commandVariables(command string) variables {
	set := variables{"command": command, "environment": s.environment().assign("export "), "mask": "077"}
	if s.backend.config.LoginUmask {
		set["mask"] = ""
	}
	return set
}

// startVariables returns the variables of start.sh.
func (s *session) startVariables() variables {
	boot := s.attempt.Spec.Boot
	set := s.commandVariables(startCommand(cmp.Or(boot.StartSwactorCommand, s.machine.Command)).script(boot.Args))
	maps.Copy(set, variables{"token": string(s.token), "run": Script(nil, file("run")), "log": file("log"), "refused": strconv.Itoa(ExitRefused), "unit": ""})
	if s.backend.config.Systemd {
		set["unit"] = fmt.Sprintf("swactor-%s.service", s.id())
	}
	return set
}

// sources returns the commands that print the new content of the other files.
func (s *session) sources() string {
	var b strings.Builder
	n := firstDescriptor
	for i, names := range [][]string{s.attempt.Spec.Boot.StdoutSources, s.attempt.Spec.Boot.StderrSources} {
		for _, name := range names {
			fmt.Fprintf(&b, "if [ -z \"${opened%[1]d:-}\" ] && [ -r %[2]s ]; then exec %[1]d<%[2]s; opened%[1]d=1; fi\n"+
				"[ -z \"${opened%[1]d:-}\" ] || cat <&%[1]d >&%[3]d\n", n, remote.Quote(name), i+1)
			n++
		}
	}
	return b.String()
}
