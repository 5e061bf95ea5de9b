// This file reads the output of list and get.

package program

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Machine is an element of the array that list and get print.
type Machine struct {
	ID        ID
	Label     Label
	Address   string // empty while it has none
	Port      uint16
	Dead      bool
	Silent    bool
	CreatedAt time.Time
	Status    string // only for messages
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
	err := json.Unmarshal(text, &l.Text)
	l.Text, l.present = strings.TrimSpace(l.Text), true // a label that a script has read from a file ends in a newline
	return err
}

// parse takes only one whole array. It takes no JSON lines: a pipeline whose first command
// fails prints nothing and exits with 0, and that must not read as "no machines".
func parse(out []byte) (Machines, error) {
	if len(bytes.TrimSpace(out)) == 0 {
		return nil, errors.New("it printed nothing; print [] if there is no machine")
	}
	var all []json.RawMessage
	decoder := json.NewDecoder(bytes.NewReader(out))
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
	for i, element := range all {
		m, err := parseMachine(element)
		if err != nil {
			return nil, fmt.Errorf("element %d: %w", i, err)
		}
		earlier, again := machines[m.ID]
		if again && m.Label.ofAttempt() && earlier.Label.ofAttempt() && earlier.Label != m.Label {
			return nil, fmt.Errorf(`element %d: "id": two machines have the ID %s`, i, m.ID)
		}
		if !again || m.Label.ofAttempt() {
			machines[m.ID] = m
		}
	}
	return machines, nil
}

// parseMachine reads one element. Its error names the field. Like package json, it ignores the
// case of a name.
func parseMachine(element json.RawMessage) (m Machine, err error) {
	var values map[string]json.RawMessage
	if err := json.Unmarshal(element, &values); err != nil {
		return m, fmt.Errorf("%.100s is no object", element)
	}
	var createdAt json.RawMessage
	fields := map[string]any{
		"id": &m.ID, "label": &m.Label, "address": &m.Address, "port": &m.Port,
		"dead": &m.Dead, "silent": &m.Silent, "createdat": &createdAt, "status": &m.Status,
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		field, known := fields[strings.ToLower(name)]
		if !known { // a misspelled "dead" would keep dead machines
			return m, fmt.Errorf("unknown field %q", name)
		}
		if err := json.Unmarshal(values[name], field); err != nil {
			return m, fmt.Errorf("%q cannot be %.100s: %w", name, values[name], err)
		}
	}
	m.ID, m.Address = ID(strings.TrimSpace(string(m.ID))), readAddress(m.Address)
	m.CreatedAt, err = readTime(createdAt)
	switch {
	case m.ID == "" || !m.Label.present:
		return m, errors.New(`it lacks "id" or "label"`)
	case !m.Label.ofAttempt(): // a machine of somebody else may have any ID, address and time
	case !m.ID.valid():
		return m, fmt.Errorf(`"id": the ID %q is not one word of at most %d bytes, or begins with a hyphen, a quote or a bracket`, m.ID, maxID)
	case !isWord(m.Address):
		return m, fmt.Errorf(`"address": %q of machine %s is not one word`, m.Address, m.ID)
	case err != nil:
		return m, fmt.Errorf(`"createdAt" of machine %s: %w`, m.ID, err)
	}
	return m, nil
}
