// This file remembers what the outputs of a run lack, so that its result can say so (M20).

package task

import (
	"fmt"
	"math/big"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

// These keep the memo and the result short, even if each of thousands of shares lacks something else.
const maxGaps, maxGapText, maxGapSlots = 4, 2000, 5

// Gaps has what the last delivery of each slot has lacked. It is never changed in place.
type Gaps []gap

type gap struct {
	Text  string `json:"text"`
	Slots []byte `json:"slots"` // a big-endian number with a bit for each index
}

// With returns the gaps after another delivery of a slot. text is empty if that has lacked nothing.
func (all Gaps) With(index int, text string) (next Gaps) {
	if len(text) > maxGapText {
		text = strings.ToValidUTF8(text[:maxGapText], "") + "... (the log of the service has the rest)"
	}
	for _, g := range all {
		if g = g.withBit(index, 0); len(g.Slots) > 0 {
			next = append(next, g)
		}
	}
	if text == "" {
		return next
	}
	hasText := func(g gap) bool { return g.Text == text }
	if len(next) >= maxGaps && !slices.ContainsFunc(next, hasText) {
		text = "see the log of the service"
	}
	if i := slices.IndexFunc(next, hasText); i >= 0 {
		next[i] = next[i].withBit(index, 1)
		return next
	}
	return append(next, gap{Text: text}.withBit(index, 1))
}

func (g gap) bits() *big.Int { return new(big.Int).SetBytes(g.Slots) }

func (g gap) withBit(index int, bit uint) gap {
	return gap{g.Text, new(big.Int).SetBit(g.bits(), index, bit).Bytes()}
}

// Of returns the text of a slot, or "".
func (all Gaps) Of(index int) string {
	for _, g := range all {
		if g.bits().Bit(index) == 1 {
			return g.Text
		}
	}
	return ""
}

// Describe returns one line, or "" if nothing is missing.
func (all Gaps) Describe(group provisioning.NodeGroupID) string {
	var parts []string
	for _, g := range all {
		var names []string
		bits, count := g.bits(), 0
		for index := range bits.BitLen() {
			if count += int(bits.Bit(index)); bits.Bit(index) == 1 && count <= maxGapSlots {
				names = append(names, fmt.Sprintf("%s-%d", group, index))
			}
		}
		slots := strings.Join(names, ", ")
		if count > maxGapSlots {
			slots += fmt.Sprintf(" and %d more", count-maxGapSlots)
		}
		parts = append(parts, fmt.Sprintf("%s (%s)", slots, g.Text))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}
