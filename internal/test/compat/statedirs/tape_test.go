//go:build linux

// This file keeps what a service has answered its machines, and finds the answer to a request again.
//
// A machine reports its whole state each time, so a playback does not depend on timing. For each state, the tape has the last
// answer, which is the one that has moved the machine on.

package statedirs

import (
	"bytes"
	"maps"
	"net/url"
	"slices"
)

var (
	// deciding has the fields of a report that choose its answer. They change only because of an answer.
	deciding = []string{"state", "every_boot", "started", "round", "have", "program", "release"}
	// progress has the further fields that show how far a machine has come.
	progress = []string{"running", "served", "handover"}
)

// tapes has a tape for each machine, by the token of its key.
type tapes map[string]*tape

type tape struct {
	UserData string            // the script of its first boot
	Agent    string            // the ID that the machine has drawn, and that the store knows it by
	Tracks   map[string]*track // by route
}

type track struct {
	Exchanges []exchange
	Last      fields // of the last report; empty on a route that has no reports
	calls     int
}

type exchange struct {
	Asked  fields
	Answer []byte
}

type fields map[string]string

// These are appended to the routes of requests that have the same path as a report.
const (
	scriptRoute = " script"
	logRoute    = " log"
)

// call is a request of a machine.
type call struct {
	machine, route string
	form           url.Values
}

// isHeld reports whether the machine lets the service keep the request open. The answer then never has an order.
func (c call) isHeld() bool { return c.form.Has("ticket") }

func (c call) fields(names ...string) fields {
	found := fields{}
	for _, name := range names {
		if value := c.form.Get(name); value != "" {
			found[name] = value
		}
	}
	return found
}

func (t tapes) track(machine, route string) *track {
	if t[machine] == nil {
		t[machine] = &tape{Tracks: map[string]*track{}}
	}
	if t[machine].Tracks[route] == nil {
		t[machine].Tracks[route] = &track{}
	}
	return t[machine].Tracks[route]
}

func (t tapes) note(c call, answer []byte) {
	track := t.track(c.machine, c.route)
	track.calls++
	track.Last = c.fields(slices.Concat(deciding, progress)...)
	if agent := c.form.Get("agent"); agent != "" {
		t[c.machine].Agent = agent
	}
	if asksForLog := bytes.HasPrefix(answer, []byte("log")); asksForLog || c.isHeld() {
		return
	}
	asked := c.fields(deciding...)
	track.Exchanges = slices.DeleteFunc(track.Exchanges, func(e exchange) bool { return maps.Equal(e.Asked, asked) })
	track.Exchanges = append(track.Exchanges, exchange{asked, answer})
}

// isToldToRest reports whether the last answer lets a member leave out its next reports, because the service has no order for it.
func (t *track) isToldToRest() bool {
	return len(t.Exchanges) > 0 && bytes.Contains(t.Exchanges[len(t.Exchanges)-1].Answer, []byte("\nswactor_skip="))
}

// answer returns the last of those whose request was most like this one, or nil.
func (t tapes) answer(c call) (answer []byte) {
	if t[c.machine] == nil || t[c.machine].Tracks[c.route] == nil {
		return nil
	}
	best := 0
	for _, e := range t[c.machine].Tracks[c.route].Exchanges {
		alike := 0
		for _, name := range deciding {
			if e.Asked[name] == c.form.Get(name) {
				alike++
			}
		}
		if alike >= best {
			best, answer = alike, e.Answer
		}
	}
	return answer
}
