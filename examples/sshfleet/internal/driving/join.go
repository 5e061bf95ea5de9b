package driving

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net"

	"github.com/swactor/provisioning/examples/sshfleet/internal/atomicfile"
)

// JoinAddress is where the controller listens for agents, and where agents
// connect to if that differs.
type JoinAddress struct {
	Listen    string `json:"listen"`
	Advertise string `json:"advertise,omitempty"`
}

// JoinAddress returns where agents join. The first controller of a run chooses
// wanted, or a free port of 127.0.0.1 if Listen is empty. Later ones use the same
// address, because agents find them only there. They must want the same or
// nothing.
func (ctl *Controller) JoinAddress(wanted JoinAddress) (JoinAddress, error) {
	if ctl.watcher == nil { // no agent has to join during a teardown
		return JoinAddress{}, nil
	}
	var kept JoinAddress
	switch err := atomicfile.ReadJSON(RunPath(ctl.program.Dir, joinFile), &kept); {
	case errors.Is(err, fs.ErrNotExist):
		if kept = wanted; kept.Listen == "" {
			kept.Listen = freeAddress()
		}
	case err != nil:
		return kept, err
	case wanted != kept && wanted != JoinAddress{}:
		return kept, fmt.Errorf("fleet: agents join at %s; another address is possible only after a teardown", kept)
	}
	if _, port, err := net.SplitHostPort(kept.Listen); err != nil || port == "0" {
		return kept, fmt.Errorf("fleet: the address where agents join must have a port: %q", kept.Listen)
	}
	if err := tryListen(kept.Listen); err != nil {
		return kept, fmt.Errorf("fleet: the address where agents join cannot be used: %w", err)
	}
	ctl.join = kept
	return kept, nil
}

// String returns the addresses as flags.
func (a JoinAddress) String() string {
	if a.Advertise == "" {
		return "-join " + a.Listen
	}
	return "-join " + a.Listen + " -advertise " + a.Advertise
}

// freeAddress returns a free port of 127.0.0.1. Systems use the ports from 32768
// on for outgoing connections, which could occupy the port while no controller is
// running. So it returns a lower one.
func freeAddress() (address string) {
	for range 100 {
		address = fmt.Sprintf("127.0.0.1:%d", 20000+rand.IntN(12000))
		if tryListen(address) == nil {
			break
		}
	}
	return address
}

func tryListen(address string) error {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	return listener.Close()
}
