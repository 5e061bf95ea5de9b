package status

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/swactor/provisioning"
)

const (
	maxEvents   = 60
	maxFailures = maxEvents / 2 // lines that good news does not push out
	day         = 24 * time.Hour
)

// recorder keeps what a controller does not: the latest events, and the counts over
// time.
type recorder struct {
	since  time.Time                           // when it began to watch the first controller
	leftAt time.Time                           // when it left the last one
	images map[provisioning.NodeGroupID]string // which that one desired
	logs   bootLogs

	mu         sync.Mutex
	controller *provisioning.Controller // whose counts are sampled; nil between two of them
	events     []event                  // the oldest first
	chart      chart
	queued     bool        // a sample will be taken
	idle       *time.Timer // queues one if no pass does
}

// event stands for events of the same kind with the same reason within a minute.
type event struct {
	At    time.Time                  `json:"at"` // of the first one
	Text  string                     `json:"text"`
	Lead  string                     `json:"lead,omitempty"` // for a person, in place of the name of the kind with which Text begins
	Node  provisioning.LogicalNodeID `json:"node,omitempty"`
	Slots int                        `json:"slots"` // number of the events
	Bad   bool                       `json:"bad,omitempty"`
	// Restored is true if the event is from before the page watched, and known from the state.
	Restored bool `json:"restored,omitempty"`

	cause   cause
	divides bool // later events are counted neither in this line nor in earlier ones
}

type cause struct {
	kind       provisioning.EventKind
	generation uint64
	reason     string
}

// watch begins to record a controller. Calls of watch and leave must take turns.
func (r *recorder) watch(c *provisioning.Controller) {
	s := c.Status()
	away := s.Now.Sub(r.leftAt)
	missed := !r.since.IsZero() && away > reloadTimeout
	switch {
	case r.since.IsZero():
		r.since = s.Now
		r.restore(c, s)
	case missed:
		r.note(s.Now, fmt.Sprintf("This process was not in charge of the cluster for %v, so the events of that time are missing", away.Round(time.Second)), false)
	default:
		r.note(s.Now, "The configuration was reloaded", false)
	}
	if changes := imageChanges(r.images, desiredImages(c)); changes != "" { // c has accepted its shape before it had any hook
		r.note(s.Now, changes, false)
	}
	r.mu.Lock()
	r.controller = c
	if missed {
		r.chart.addGap(r.leftAt, s.Now)
	}
	r.mu.Unlock()
	c.OnEvent(func(e provisioning.Event) {
		if e.Kind == provisioning.EventUpdateAccepted && e.Group != "" { // a pool resizes its group for each job
			return
		}
		if e.Kind == provisioning.EventAttemptFailed {
			r.logs.watch(e)
		}
		if e.Kind == provisioning.EventDeleting && e.Leaving == "undesired" && e.Rental != nil {
			e.Reason = cmp.Or(whyReleased(c, e.Rental.Group, e.Rental.Key), e.Reason)
		}
		r.onEvent(e)
	})
	r.sample()
}

// leave ends the samples of the controller. Its last events are still recorded.
func (r *recorder) leave() {
	s := r.controller.Status()
	r.leftAt, r.images = s.Now, desiredImages(r.controller)
	r.logs.collect(r.controller, s)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.controller = nil
}

// onEvent is called for each event of a controller.
func (r *recorder) onEvent(e provisioning.Event) {
	if e.Kind == provisioning.EventPass {
		r.queueSample()
		return
	}
	shown, bad := importance(e.Kind)
	if !shown {
		return
	}
	why := cause{e.Kind, e.Generation, e.Reason}
	if e.Err != nil {
		why.reason += e.Err.Error()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	divides := e.Kind == provisioning.EventPaused || e.Kind == provisioning.EventResumed || e.Kind == provisioning.EventUpdateAccepted
	for i := len(r.events) - 1; i >= 0 && !r.events[i].divides && !r.events[i].Restored; i-- {
		old := &r.events[i]
		if old.cause == why && e.At.Sub(old.At) < time.Minute { // a growing cluster has thousands of events each minute
			old.Slots++
			return
		}
		if e.Kind == provisioning.EventReady && old.Node == e.Node { // or the slot would seem to be still down
			break
		}
	}
	r.push(event{At: e.At, Text: cut(e.String()), Lead: leadOf(e), Node: e.Node, Slots: 1, Bad: bad, cause: why, divides: divides})
}

// leadOf spells the kind of an event as words, such as "Attempt failed" for AttemptFailed. It returns "" if the text of the
// event does not begin with its kind.
func leadOf(e provisioning.Event) string {
	kind := e.Kind.String()
	if !strings.HasPrefix(e.String(), kind) {
		return ""
	}
	if e.Kind == provisioning.EventReaped {
		return "Removed"
	}
	var words strings.Builder
	for i, letter := range kind {
		if i > 0 && unicode.IsUpper(letter) {
			words.WriteByte(' ')
			letter = unicode.ToLower(letter)
		}
		words.WriteRune(letter)
	}
	return words.String()
}

// note records a line that is no event of a controller, such as an action.
func (r *recorder) note(now time.Time, text string, bad bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.push(event{At: now, Text: cut(text), Slots: 1, Bad: bad, divides: true})
}

// push adds a line. The caller holds mu.
func (r *recorder) push(e event) {
	if len(r.events) == maxEvents {
		i := r.expendable(e.At)
		r.events = slices.Delete(r.events, i, i+1)
	}
	r.events = append(r.events, e)
}

// expendable returns the index of the line that makes room for a new one. That is the oldest
// line, but the latest failures stay for a day: a busy cluster has lines of good news every minute.
func (r *recorder) expendable(now time.Time) int {
	oldest, failures := 0, 0
	for i, e := range slices.Backward(r.events) {
		if e.Bad && failures < maxFailures && now.Sub(e.At) < day {
			failures++
		} else {
			oldest = i
		}
	}
	return oldest
}

// importance reports whether the page shows a kind of event, and whether it is bad
// news.
func importance(kind provisioning.EventKind) (shown, bad bool) {
	switch kind {
	case provisioning.EventAttemptFailed, provisioning.EventGivenUp, provisioning.EventLeaseRefused, provisioning.EventUpdateRefused,
		provisioning.EventFault, provisioning.EventPanic, provisioning.EventJournalFailed, provisioning.EventStoreFailed,
		provisioning.EventOrphan, provisioning.EventListFailed, provisioning.EventRolloutHalted, provisioning.EventSuspected, provisioning.EventKept,
		provisioning.EventDrainExpired:
		return true, true
	case provisioning.EventReady, provisioning.EventDeleting, provisioning.EventReaped, provisioning.EventUpdateAccepted,
		provisioning.EventPaused, provisioning.EventResumed, provisioning.EventRolloutDone, provisioning.EventSuspicionEnded:
		return true, false
	}
	return false, false
}

// read returns copies of the chart and of the events, the latest first.
func (r *recorder) read() (chart, []event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	events := append([]event{}, r.events...)
	slices.Reverse(events)
	return r.chart.clone(), events
}
