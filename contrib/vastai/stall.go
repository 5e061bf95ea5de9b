// This file finds the hosts that have failed before there is a container. vast.ai goes on saying that such a machine loads.

package vastprovisioning

import (
	"maps"
	"regexp"
	"strings"
	"time"
)

// stuckAfter is how long a host has to get over an error, as it may after a timeout of the registry.
const stuckAfter = 3 * time.Minute

// failureLine matches a line that reports a failure. It has to begin with one, after the name of the program or the number
// of a build step. The message also shows the output of apt, which has "error" in the names of packages.
var failureLine = regexp.MustCompile(`(?im)^\s*(#\d+ |[\w.()-]+: |\w+\(\) )?(error|failed)(:|\s|$)|no space left on device`)

// A stall is an error that a machine has shown without any progress since.
type stall struct {
	message       string
	since, seenAt time.Time
}

// stalls has the stalls by the ID of their instance. The zero value is ready for use.
type stalls map[int64]stall

// observe takes what a list says about an instance, and reports whether it is stuck.
func (s *stalls) observe(i instance) bool {
	message := strings.TrimSpace(i.Message)
	if !i.starts() || !failureLine.MatchString(message) {
		delete(*s, i.ID)
		return false
	}
	if *s == nil {
		*s = make(stalls)
	}
	maps.DeleteFunc(*s, func(_ int64, old stall) bool { return time.Since(old.seenAt) > avoidFor })
	last, isKnown := (*s)[i.ID]
	// The message has the last lines of a log. If it changes and still ends in an error, the host has only failed again.
	hasGoneOn := message != last.message && !failureLine.MatchString(message[strings.LastIndex(message, "\n")+1:])
	if !isKnown || hasGoneOn {
		last.since = time.Now()
	}
	(*s)[i.ID] = stall{message: message, since: last.since, seenAt: time.Now()}
	return time.Since(last.since) >= stuckAfter
}
