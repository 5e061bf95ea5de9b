//go:build proof

// This file has the versions of the program of a group, and what is wrong with each.

package judge

import (
	"fmt"
	"regexp"
	"strconv"
	"testing/fstest"
	"time"

	"github.com/swactor/provisioning/members"
)

// A bug is what a version of a command does wrong, on any machine.
type bug string

const (
	noBug         bug = ""
	exitsAtOnce   bug = "exits at once"
	exitsLater    bug = "exits after minutes" // so it may seem steady, and reach all machines
	neverServes   bug = "never serves"
	failsSetup    bug = "fails its setup"
	killsMachine  bug = "kills its machine"
	breaksClients bug = "breaks its clients" // as with a new port; it passes its own check
)

// isFatal reports whether the command does no work at all.
func (b bug) isFatal() bool { return b != noBug && b != exitsLater && b != breaksClients }

// A code is a version of the part of a program whose change restarts the command.
type code struct {
	number     int
	bug        bug
	hasSetup   bool // and files
	leastImage int  // the number of the first image on which it runs

	wantedFrom, wantedUntil time.Duration // by the operator, the last time
	hasPassed               bool          // a check, on any machine

	victim         *machine // the last working machine that it has killed
	restartsAtKill int      // that the operator had asked for by then
}

func (c *code) bugOn(m *machine) bug {
	if m.image.number < c.leastImage {
		return exitsAtOnce
	}
	return c.bug
}

func (c *code) String() string {
	if c.bug == noBug {
		return fmt.Sprint("code", c.number)
	}
	return fmt.Sprintf("code%d (%s)", c.number, c.bug)
}

// hooks are a version of the health command and the change command.
type hooks struct {
	number                  int
	failsCheck, failsChange bool
	hasExpired              bool // the check has worked at first, so no change explains its failure
}

func (h *hooks) areSound() bool { return !h.failsCheck && !h.failsChange }

// A build is a version of a whole program.
type build struct {
	code  *code
	hooks *hooks
}

func (b build) isSound() bool { return b.code.bug == noBug && b.hooks.areSound() }

func (b build) String() string { return fmt.Sprintf("%v with the hooks %+v", b.code, *b.hooks) }

// builds are the programs that a group has had. The first code and the first hooks are those of its BootSpec.
type builds struct {
	codes    []*code
	hooks    []*hooks
	wanted   build // by the operator
	deployed build // that the service starts with; a restore can make it an earlier one
}

func (b *builds) newCode(c code) *code {
	c.number, c.leastImage = len(b.codes), max(c.leastImage, b.wanted.code.leastImage)
	b.codes = append(b.codes, &c)
	return &c
}

func (b *builds) newHooks(h hooks) *hooks {
	h.number = len(b.hooks)
	b.hooks = append(b.hooks, &h)
	return &h
}

// programOf returns the Program of a group for a new keeper, or nil.
func (w *world) programOf(g *group) *members.Program {
	isUnchanged := len(g.codes) == 1 && len(g.hooks) == 1
	if !w.hasPrograms() || w.cluster.programs == laterPrograms && isUnchanged {
		return nil
	}
	p, b := &members.Program{Commands: w.cluster.commandsOf(g.role)}, g.deployed
	if b.hooks.number > 0 {
		p.Health = append(p.Health, fmt.Sprint("hooks", b.hooks.number))
	}
	switch name := fmt.Sprint("code", b.code.number); {
	case b.code.hasSetup:
		p.Setup, p.Files = []string{"install", name}, fstest.MapFS{"version": {Data: []byte(name)}}
	case b.code.number%2 == 1:
		p.Env = map[string]string{"CODE": name}
	case b.code.number > 0:
		p.Command = append(p.Command, name)
	}
	return p
}

var versionPattern = regexp.MustCompile(`(code|hooks)(\d+)`)

// buildIn returns the build whose words the service has sent.
func (b *builds) buildIn(words string) build {
	numbers := map[string]int{}
	for _, match := range versionPattern.FindAllStringSubmatch(words, -1) {
		numbers[match[1]], _ = strconv.Atoi(match[2]) // it has only digits
	}
	return build{b.codes[numbers["code"]], b.hooks[numbers["hooks"]]}
}
