// This file keeps what a group has learned about its machines, in a form that its user can store.

package sizing

import (
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

const (
	bootsKept = 8 // of each kind
	// kindsKept bounds the memory of a service that gets new images for years.
	kindsKept = 32
)

// Habits say how long the machines of a group usually take. They are stored as JSON, so only add fields.
type Habits struct {
	Boots []UsualBoot `json:"boots,omitempty"` // the kind that has booted last is at the end
	// PromptCreates says that the provider answers a create at once; see unclear.go.
	PromptCreates bool `json:"promptCreates,omitempty"`
}

// BootKind has the parts of a spec on which the time of a boot mostly depends.
type BootKind struct {
	Provider     provisioning.ProviderKind `json:"provider,omitempty"`
	Image        string                    `json:"image,omitempty"`
	InstanceType string                    `json:"instanceType,omitempty"`
}

// UsualBoot is how long one kind of machine takes from its create until it is ready.
type UsualBoot struct {
	BootKind
	Seconds uint32 `json:"seconds"`
}

// Covers reports whether h can stand for newer habits, so that those need no commit. A boot is late only at
// twice its usual time, so a figure may be off by a quarter, or by a minute. One slow create is no news either.
func (h Habits) Covers(newer Habits) bool {
	for _, now := range newer.Boots {
		isClose := func(old UsualBoot) bool {
			return old.BootKind == now.BootKind && max(old.Seconds, now.Seconds)-min(old.Seconds, now.Seconds) <= max(old.Seconds/4, 60)
		}
		if !slices.ContainsFunc(h.Boots, isClose) {
			return false
		}
	}
	return h.PromptCreates || !newer.PromptCreates
}

// Habits returns what the group has learned, including what it has got from [Group.Recall].
func (g *Group) Habits() (h Habits) {
	h.PromptCreates = g.creates.prompt
	for _, series := range g.boots.series {
		h.Boots = append(h.Boots, UsualBoot{series.kind, uint32(series.usual / time.Second)})
	}
	return h
}

// Recall takes the habits that an earlier process has stored. Call it before the first See.
func (g *Group) Recall(h Habits) {
	for _, usual := range h.Boots {
		g.boots.learn(usual.BootKind, time.Duration(usual.Seconds)*time.Second)
	}
	g.boots.recalled, g.creates.prompt = len(h.Boots) > 0, h.PromptCreates
}

// bootTimes is what a group knows about its boots.
type bootTimes struct {
	series   []bootSeries // the kind that has booted last is at the end
	recalled bool         // an earlier process has passed its figures on
	// gaveUp says that a boot was ended, and no machine has got ready since. One is enough: if the
	// next is silent too, the cause is a network cut or a slow image, and no successor would do better.
	gaveUp bool
}

// bootSeries has the last boots of one kind.
type bootSeries struct {
	kind  BootKind
	last  []time.Duration // oldest first
	usual time.Duration   // the second longest, because the longest may have met a network cut
}

func (b *bootTimes) indexOf(kind BootKind) int {
	return slices.IndexFunc(b.series, func(s bootSeries) bool { return s.kind == kind })
}

func (b *bootTimes) learn(kind BootKind, took time.Duration) {
	var last []time.Duration
	if i := b.indexOf(kind); i >= 0 {
		last = b.series[i].last
		b.series = slices.Delete(b.series, i, i+1)
	}
	last = append(last[max(0, len(last)-bootsKept+1):], max(0, took))
	usual := slices.Sorted(slices.Values(last))[max(0, len(last)-2)]
	b.series = append(b.series[max(0, len(b.series)-kindsKept+1):], bootSeries{kind, last, usual})
}

// basis says where the usual time of a boot comes from.
type basis uint8

const (
	guessed   basis = iota // the group has seen no boot
	inherited              // from the kind that has booted last
	measured               // on machines of the same kind
)

// usual returns how long a kind of machine takes to boot.
func (b *bootTimes) usual(kind BootKind) (time.Duration, basis) {
	if i := b.indexOf(kind); i >= 0 {
		return b.series[i].usual, measured
	}
	if len(b.series) > 0 {
		return b.series[len(b.series)-1].usual, inherited
	}
	return guessedBootTime, guessed
}
