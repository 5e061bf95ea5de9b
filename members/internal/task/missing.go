// This file remembers what the outputs of a run lack, so that its result can say so (M20). That has to fit into the memo even
// with thousands of shares. So Gaps keeps each text once, with the slots that it applies to as a set of bits.

package task

import (
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// These keep the memo and the result short, even if each of thousands of shares lacks something else.
const (
	maxGaps     = 4    // different texts, after which a gap only refers to the log
	maxGapText  = 2000 // bytes that are kept of a text
	maxGapSlots = 5    // slots that a description names
)

// Gaps has what the last delivery of each slot has lacked. It is never changed in place.
type Gaps []gap

// A gap says what is missing, and from which slots.
type gap struct {
	Text  string  `json:"text"`
	Slots SlotSet `json:"slots"`
	// IsSilence says that their machines have only stopped reporting, so the gap closes if they report again.
	IsSilence bool `json:"silence,omitzero"`
}

// UnmarshalJSON also reads the gap of an earlier release, which has only the words of a silence.
func (g *gap) UnmarshalJSON(text []byte) error {
	type plain gap
	err := json.Unmarshal(text, (*plain)(g))
	g.IsSilence = g.IsSilence || g.Text == "its machine stopped reporting before it had delivered"
	return err
}

// With returns the gaps after another delivery of a slot. text is empty if that has lacked nothing.
func (all Gaps) With(index int, text string) Gaps { return all.with(index, text, false) }

// withSilence returns the gaps after the machine of a slot has fallen silent with outputs that it has not delivered.
func (all Gaps) withSilence(index int) Gaps {
	return all.with(index, "its machine stopped reporting before it had delivered", true)
}

func (all Gaps) hasSilence(index int) bool {
	return slices.ContainsFunc(all, func(g gap) bool { return g.IsSilence && g.Slots.Has(index) })
}

func (all Gaps) with(index int, text string, isSilence bool) (next Gaps) {
	if len(text) > maxGapText {
		text = strings.ToValidUTF8(text[:maxGapText], "") + "... (the log of the service has the rest)"
	}
	for _, g := range all {
		g.Slots = g.Slots.With(index, false)
		if !g.Slots.IsEmpty() {
			next = append(next, g)
		}
	}
	if text == "" {
		return next
	}
	hasText := func(g gap) bool { return g.Text == text }
	if len(next) >= maxGaps && !slices.ContainsFunc(next, hasText) {
		text, isSilence = "see the log of the service", false
	}
	if i := slices.IndexFunc(next, hasText); i >= 0 {
		next[i].Slots = next[i].Slots.With(index, true)
		return next
	}
	return append(next, gap{text, SlotSet{}.With(index, true), isSilence})
}

// Of returns the text of a slot, or "".
func (all Gaps) Of(index int) string {
	for _, g := range all {
		if g.Slots.Has(index) {
			return g.Text
		}
	}
	return ""
}

// Describe returns one line, or "" if nothing is missing.
func (all Gaps) Describe(group provisioning.NodeGroupID) string {
	var parts []string
	for _, g := range all {
		parts = append(parts, fmt.Sprintf("%s (%s)", g.Slots.Describe(group), g.Text))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// SlotSet is a big-endian number with a bit for each index. It is never changed in place.
type SlotSet []byte

func (s SlotSet) bits() *big.Int { return new(big.Int).SetBytes(s) }

func (s SlotSet) IsEmpty() bool { return len(s) == 0 }

func (s SlotSet) Has(index int) bool {
	at := len(s) - 1 - index/8
	return at >= 0 && s[at]>>(index%8)&1 == 1
}

// With returns a copy of the set in which index is a member or not, as isMember says.
func (s SlotSet) With(index int, isMember bool) SlotSet {
	var bit uint
	if isMember {
		bit = 1
	}
	return new(big.Int).SetBit(s.bits(), index, bit).Bytes()
}

// Describe names the first slots, and counts the others.
func (s SlotSet) Describe(group provisioning.NodeGroupID) string {
	var names []string
	count := 0
	for index := range 8 * len(s) {
		if !s.Has(index) {
			continue
		}
		count++
		if count <= maxGapSlots {
			names = append(names, fmt.Sprintf("%s-%d", group, index))
		}
	}
	text := strings.Join(names, ", ")
	if count > maxGapSlots {
		text += fmt.Sprintf(" and %d more", count-maxGapSlots)
	}
	return text
}
