// This file makes a timeline from the lines of a journal, without a driver.

package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"io"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

// recordedLine has what the timeline shows of schemas 1 and 3. Names stay text,
// because they differ between versions.
type recordedLine struct {
	Journal *struct{ Schema int }
	Update  *struct {
		Shape           struct{ Generation uint64 }
		Refused         string
		Teardown, Drain bool // Drain in schema 1
	}
	Pause *struct{ Paused, All bool }
	Pass  *struct {
		At               time.Time
		FoldOnly, Paused bool // Paused in schema 1
	}
	Deliver *struct {
		subject
		Kind, Stage, Reason string
		Completion          result
	}
	Answer, Submit *result
	Expire         *struct {
		Operation provisioning.OperationID
		Answer    result
	}
	Do, Fault *struct {
		subject
		Action, Operation, Rule, Error string
	}
	Record *struct {
		Key          provisioning.ExternalKey
		Stage, Lease string
	}
	End *struct{ Ready, Desired int }
}

type subject struct {
	Node    provisioning.LogicalNodeID
	Attempt provisioning.NodeAttemptID
}

type result struct {
	Operation                          provisioning.OperationID
	Kind, Class, Lease, Message, Error string
	Expired, Queued                    bool
}

func (r result) String() string { return words(r.Kind, r.Class, r.Lease, r.Message, r.Error) }

func words(parts ...string) string {
	return strings.Join(strings.Fields(strings.Join(parts, " ")), " ")
}

func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

// recording is the timeline of one driver as its journal states it.
type recording struct {
	*timeline
	schema     int // 0 if it is unknown
	first, now time.Time
	inPass     bool
	paused     bool
	waiting    []entry // until the end of their pass, which gives them its time
	slots      map[provisioning.NodeAttemptID]provisioning.LogicalNodeID
	states     map[subject]string // the last one shown
}

type entry struct {
	slot provisioning.LogicalNodeID
	text string
}

// readRecording reads the first driver of a journal, up to its first bad line.
func readRecording(journal []byte) (*recording, error) {
	r := &recording{timeline: newTimeline(), states: make(map[subject]string),
		slots: make(map[provisioning.NodeAttemptID]provisioning.LogicalNodeID)}
	defer r.flush()
	table := crc32.MakeTable(crc32.Castagnoli)
	number, sum := 1, uint32(0)
	stop := func(err error) (*recording, error) { return r, fmt.Errorf("%w: line %d", err, number) }
	for text := range bytes.Lines(journal) {
		cut := max(bytes.LastIndex(text, []byte(`,"crc":"`)), 0)
		sum = crc32.Update(crc32.Update(sum, table, text[:cut]), table, []byte("}"))
		var line recordedLine
		switch {
		case number > 1 && bytes.Contains(text, []byte(`{"journal":{"schema":`)):
			return stop(provisioning.ErrJournalNextDriver)
		case !bytes.HasSuffix(text, []byte("\n")):
			return stop(provisioning.ErrJournalTruncated)
		case bytes.HasPrefix(text, []byte(`{"dropped":`)):
			return stop(provisioning.ErrJournalDropped)
		case string(text[cut:]) != fmt.Sprintf(`,"crc":"%08x"}`+"\n", sum) || json.Unmarshal(text, &line) != nil:
			return stop(provisioning.ErrJournalCorrupt)
		case number == 1 && (line.Journal == nil || line.Journal.Schema != 1 && line.Journal.Schema != 3):
			return stop(provisioning.ErrJournalSchema)
		}
		r.take(line)
		number++
	}
	if r.inPass {
		return stop(provisioning.ErrJournalTruncated)
	}
	return r, nil
}

func (r *recording) take(l recordedLine) {
	var cluster subject
	switch {
	case l.Journal != nil:
		r.schema = l.Journal.Schema
	case l.Update != nil:
		u := l.Update
		r.note(cluster, "Update"+when(u.Refused != "", "Refused"), when(u.Teardown || u.Drain, "teardown"),
			when(u.Shape.Generation > 0, fmt.Sprint("generation ", u.Shape.Generation)), u.Refused)
	case l.Pause != nil:
		r.pause(l.Pause.Paused, l.Pause.All)
	case l.Pass != nil:
		r.first, r.now, r.inPass = cmp.Or(r.first, l.Pass.At), l.Pass.At, true
		if r.schema == 1 && !l.Pass.FoldOnly && l.Pass.Paused != r.paused {
			r.pause(l.Pass.Paused, false)
		}
	case l.Deliver != nil:
		d := l.Deliver
		r.note(d.subject, "Delivered", d.Kind, d.Stage, d.Reason, d.Completion.String())
	case l.Answer != nil:
		a := l.Answer
		r.note(r.owner(a.Operation), cmp.Or(when(a.Expired, "Expired"), when(a.Queued, "Queued"), "Refused"), a.String())
	case l.Submit != nil && l.Submit.Class != "":
		r.note(r.owner(l.Submit.Operation), "Refused", l.Submit.String())
	case l.Expire != nil:
		r.note(r.owner(l.Expire.Operation), "Expired", l.Expire.Answer.String())
	case l.Do != nil:
		r.slots[l.Do.Attempt] = l.Do.Node
		r.note(l.Do.subject, l.Do.Action, l.Do.Operation, "("+l.Do.Rule+")")
	case l.Fault != nil:
		r.note(l.Fault.subject, "Fault", "("+l.Fault.Rule+")", l.Fault.Error)
	case l.Record != nil:
		r.state(subject{l.Record.Key.Node, l.Record.Key.Attempt}, words(l.Record.Stage, l.Record.Lease))
	case l.End != nil:
		r.state(cluster, fmt.Sprintf("%d of %d ready", l.End.Ready, l.End.Desired))
		r.inPass = false
		r.flush()
	}
}

func (r *recording) owner(id provisioning.OperationID) subject {
	return subject{r.slots[id.Attempt], id.Attempt}
}

func (r *recording) pause(paused, all bool) {
	r.paused = paused
	r.note(subject{}, cmp.Or(when(paused, "Paused"), "Resumed"), when(all, "all"))
}

// state notes a state if it has changed.
func (r *recording) state(s subject, state string) {
	if r.states[s] != state {
		r.states[s] = state
		r.note(s, "State", state)
	}
}

func (r *recording) note(s subject, kind string, details ...string) {
	name := when(s != subject{}, fmt.Sprintf("%s#%d", s.Node, s.Attempt))
	r.waiting = append(r.waiting, entry{s.Node, words(kind, name, words(details...))})
}

func (r *recording) flush() {
	for _, e := range r.waiting {
		r.events[e.slot] = append(r.events[e.slot], moment{r.now, e.text})
	}
	r.waiting = nil
}

// show prints the timeline and says where it comes from. It reports whether the
// slot has events.
func (r *recording) show(out io.Writer, slot provisioning.LogicalNodeID) bool {
	if !r.print(out, r.first, slot) {
		return false
	}
	fmt.Fprintf(out, "Shown as recorded in schema %d. This version cannot repeat the decisions.\n", r.schema)
	return true
}
