// This file keeps track of the machines whose set-up has failed.

package phonehome

import (
	"regexp"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// setupFailedStatus is what a machine reports as the exit status of an agent that it has not started
	// because its set-up has failed.
	setupFailedStatus = "78"
	// setupMemory is how long a failure outlasts its machine. A single-use machine that fails its job
	// is gone within seconds, and nobody would see it.
	setupMemory = 10 * time.Minute
)

// setupFailure says why a set-up has failed, or is empty.
type setupFailure string

var moduleName = regexp.MustCompile(`^[\w-]{1,40}$`)

// readSetupFailure puts the field setup of a report into words. It takes over only a number or the
// name of a module (F2).
func readSetupFailure(field string) setupFailure {
	switch kind, detail, _ := strings.Cut(field, ":"); {
	case field == "":
		return ""
	case kind == "exit" && detail != "" && isExitStatus(detail):
		return setupFailure("the user data has exited with status " + detail)
	case kind == "cloud-init" && moduleName.MatchString(detail):
		return setupFailure("cloud-init reports an error in its module " + detail)
	case kind == "cloud-init":
		return "cloud-init reports an error"
	case kind == "unfinished":
		return "cloud-init was interrupted before it had finished"
	}
	return "the machine gives a reason that this release does not know"
}

// pastSetup is the failed set-up of a machine that is gone.
type pastSetup struct {
	key     provisioning.ExternalKey
	failure setupFailure
	goneAt  time.Time
}

// SetupFailures returns a reason for each machine whose set-up has failed, such as "cloud-init reports an
// error in its module scripts_user". With [Config.IgnoreSetupErrors], these machines take work, so show
// them to the operator. The machine that was destroyed last stays in the result for ten minutes.
func (b *Backend) SetupFailures() map[provisioning.ExternalKey]string {
	b.mu.Lock()
	defer b.mu.Unlock()
	failures := make(map[provisioning.ExternalKey]string)
	if past := b.pastSetup; past.failure != "" && time.Since(past.goneAt) < setupMemory {
		failures[past.key] = string(past.failure)
	}
	for _, n := range b.nodes {
		if n.last.setup != "" {
			failures[n.key] = string(n.last.setup)
		}
	}
	return failures
}

// keepSetupFailure remembers the failure of a machine that is about to go. The caller holds mu.
func (b *Backend) keepSetupFailure(n *node) {
	if n.last.setup != "" {
		b.pastSetup = pastSetup{n.key, n.last.setup, time.Now()}
	}
}

// tellExit reports the end of the agent. A failed set-up is the likely cause of a crash, so the reason names it.
func (n *node) tellExit() {
	sink, r := n.sink, n.last
	if r.setup != "" && r.status != "0" && sink.Deliver != nil {
		sink.Deliver = func(o provisioning.Observation) {
			if why := "the set-up has failed: " + string(r.setup); r.status == setupFailedStatus {
				o.Reason = why
			} else {
				o.Reason += ", and " + why
			}
			n.sink.Deliver(o)
		}
	}
	sink.Exited(r.status)
}
