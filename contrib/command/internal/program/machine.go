// This file reads the output of list and get.

package program

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
)

// Machine is an element of the array that list and get print.
type Machine struct {
	ID        ID        `json:"id"`
	Label     Label     `json:"label"`
	Address   string    `json:"address"`
	Port      uint16    `json:"port"`
	Dead      bool      `json:"dead"`
	Silent    bool      `json:"silent"`
	CreatedAt time.Time `json:"createdAt"`
	Status    string    `json:"status"` // only for messages
}

// Machines is the answer of list or get.
type Machines map[ID]Machine

// ID is the cloud's name for a machine. In JSON it is a string or a number.
type ID string

// UnmarshalJSON implements [json.Unmarshaler]. It keeps all digits of a number.
func (id *ID) UnmarshalJSON(text []byte) error {
	if c := text[0]; c == '-' || '0' <= c && c <= '9' {
		*id = ID(text)
		return nil
	}
	return json.Unmarshal(text, (*string)(id))
}

const maxID = 512

// valid refuses what a program prints by mistake: a sentence, a JSON value, or jq's word for
// a missing field. It also refuses an ID that a tool would take for an option.
func (id ID) valid() bool {
	return id != "" && id != "null" && len(id) <= maxID && !strings.Contains(`-"{[`, string(id[:1])) && isWord(string(id))
}

func isWord(s string) bool {
	return !strings.ContainsFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) || r == unicode.ReplacementChar })
}

// Label is the MACHINE_LABEL of a create. It is empty for a machine without one.
type Label struct {
	Text    string
	present bool // the field was there, if only as null
}

// UnmarshalJSON implements [json.Unmarshaler].
func (l *Label) UnmarshalJSON(text []byte) error {
	l.present = true
	return json.Unmarshal(text, &l.Text)
}

// parse takes only one whole array. It takes no JSON lines: a pipeline whose first command
// fails prints nothing and exits with 0, and that must not read as "no machines".
func parse(out []byte) (Machines, error) {
	if len(bytes.TrimSpace(out)) == 0 {
		return nil, errors.New("it printed nothing; print [] if there is no machine")
	}
	var all []Machine
	decoder := json.NewDecoder(bytes.NewReader(out))
	decoder.DisallowUnknownFields() // a misspelled "dead" would keep dead machines
	switch err := decoder.Decode(&all); {
	case err != nil:
		return nil, err
	case all == nil:
		return nil, errors.New("it printed null; print [] if there is no machine")
	case len(bytes.TrimSpace(out[decoder.InputOffset():])) > 0:
		return nil, errors.New("text follows the array; join the pages of a list into one array")
	}
	// Pages that shift show a machine twice. The copy must not count as a surplus machine.
	machines := make(Machines, len(all))
	for i, m := range all {
		earlier, again := machines[m.ID]
		switch {
		case m.ID == "" || !m.Label.present:
			return nil, fmt.Errorf(`element %d lacks "id" or "label"`, i)
		case !m.Label.ofAttempt(): // a machine of somebody else may have any ID
		case !m.ID.valid():
			return nil, fmt.Errorf("the ID %q is not one word of at most %d bytes, or begins with a hyphen, a quote or a bracket", m.ID, maxID)
		case !isWord(m.Address):
			return nil, fmt.Errorf("the address %q of machine %s is not one word", m.Address, m.ID)
		case again && earlier.Label.ofAttempt() && earlier.Label != m.Label:
			return nil, fmt.Errorf("two machines have the ID %s", m.ID)
		}
		if !again || m.Label.ofAttempt() {
			machines[m.ID] = m
		}
	}
	return machines, nil
}
