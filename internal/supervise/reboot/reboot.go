// Package reboot lets package members tell package phonehome how its machines come back after a reboot.
// Neither package imports the other.
//
// The agent of such a machine is "sh -c LOADER NAME ARGUMENT...". Its loader is part of the BootSpec, so it
// cannot change, and it needs the service. Later boots therefore run the same command with another loader.
package reboot

import (
	"slices"
	"sync/atomic"
)

// The positions of LOADER and NAME in the Args of a BootSpec.
const (
	loaderIndex = 1
	nameIndex   = 2
)

// loaders has the loader for later boots, by the NAME of the agent.
var loaders = make(map[string]string)

// Register says that the agents of a name start again at every boot, with this loader. Call it from init.
func Register(name, loader string) { loaders[name] = loader }

// Survives reports whether the agent with these Args starts again at every boot.
func Survives(args []string) bool { return len(args) > nameIndex && loaders[args[nameIndex]] != "" }

// LaterArgs returns the Args for the later boots of an agent that survives. They run the prologue first.
func LaterArgs(args []string, prologue string) []string {
	args = slices.Clone(args)
	args[loaderIndex] = prologue + loaders[args[nameIndex]]
	return args
}

// Consent is the keeper's request to arm one machine although it runs the loop of an earlier release. Such a loop
// no longer watches its agent once it is armed, so that is only worth it for a machine with data.
// The zero value is no consent. It is safe for concurrent use.
type Consent struct {
	prologue            atomic.Pointer[string]
	awaitsRoom, hasRoom atomic.Bool
	bootID              atomic.Value // a string
}

// Give asks to arm the machine. The prologue is shell code that makes up for what its agent has not noted on the disk.
func (c *Consent) Give(prologue string) { c.prologue.Store(&prologue) }

// Prologue returns the argument of the last Give, if there was one.
func (c *Consent) Prologue() (prologue string, given bool) {
	if p := c.prologue.Load(); p != nil {
		return *p, true
	}
	return "", false
}

// HasRoom reports whether the keeper has found room on the machine's disk since the last call, and otherwise asks it to look.
// The loop of an earlier release overwrites its script for the next boot, so on a full disk it would be left without one.
func (c *Consent) HasRoom() bool {
	has := c.hasRoom.Swap(false)
	c.awaitsRoom.Store(!has)
	return has
}

// AwaitsRoom reports whether HasRoom has asked for a look since the last call. c may be nil.
func (c *Consent) AwaitsRoom() bool { return c != nil && c.awaitsRoom.Swap(false) }

// ConfirmRoom gives the result of a good look. c may be nil.
func (c *Consent) ConfirmRoom() {
	if c != nil {
		c.hasRoom.Store(true)
	}
}

// SetBootID tells the keeper in which boot the machine has last reported to phonehome.
func (c *Consent) SetBootID(id string) { c.bootID.Store(id) }

// BootID returns that ID, which is empty in the first boot. c may be nil.
func (c *Consent) BootID() (id string) {
	if c != nil {
		id, _ = c.bootID.Load().(string)
	}
	return id
}
