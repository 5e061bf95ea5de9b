// Package membership has the rules of package members that also apply before there is a keeper. provisiond needs them
// to name the line of a mistake in its file, and to say what a change would do.
//
// Each rule is a pure function. Whatever needs a machine or a store belongs in package members.
package membership

import (
	"cmp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

const hostsPrefix = "SWACTOR_HOSTS_"

// HostsVariable returns the name of the variable that has the addresses of a group, such as SWACTOR_HOSTS_MY_DB for my-db.
func HostsVariable(group provisioning.NodeGroupID) string {
	return hostsPrefix + strings.Map(func(r rune) rune {
		switch {
		case 'a' <= r && r <= 'z':
			return r - 'a' + 'A'
		case 'A' <= r && r <= 'Z', '0' <= r && r <= '9':
			return r
		}
		return '_'
	}, string(group))
}

// IsHostsVariable reports whether a name may be the [HostsVariable] of some group.
func IsHostsVariable(name string) bool { return strings.HasPrefix(name, hostsPrefix) }

// IsReserved reports whether a user must not set a variable, because the keeper gives it to the commands.
func IsReserved(name string) bool {
	return name == "SWACTOR_INDEX" || name == "SWACTOR_FOUNDING" || IsHostsVariable(name)
}

// Cycles finds groups that would wait for each other. A group that names itself waits for nobody.
type Cycles struct {
	// NeedsOf returns the groups that a group names.
	NeedsOf func(provisioning.NodeGroupID) []provisioning.NodeGroupID

	followed map[provisioning.NodeGroupID]bool
}

// From follows the needs of a group, and returns the first cycle, such as [b c b], or nil. It skips the groups that
// earlier calls have followed, so each cycle is found once.
func (c *Cycles) From(group provisioning.NodeGroupID) []string {
	if c.followed == nil {
		c.followed = make(map[provisioning.NodeGroupID]bool)
	}
	return c.follow([]string{string(group)})
}

func (c *Cycles) follow(path []string) []string {
	last := provisioning.NodeGroupID(path[len(path)-1])
	if c.followed[last] {
		return nil
	}
	defer func() { c.followed[last] = true }()
	for _, id := range c.NeedsOf(last) {
		if id == last {
			continue
		}
		if at := slices.Index(path, string(id)); at >= 0 {
			return append(path[at:], string(id))
		}
		if cycle := c.follow(append(path, string(id))); cycle != nil {
			return cycle
		}
	}
	return nil
}

// Kind has what the default rollout of a group depends on.
type Kind struct {
	HasRounds  bool // its commands start and stop together, as those of a gang do
	IsQuorum   bool
	Switchover bool // it is a quorum that rents a successor before a member leaves
	IsNeeded   bool // by another group
	RunsToEnd  bool // it is a task with the rule PlansAwaitWork
	Size       int  // if the keeper sets the count in the spec, which may then be 0
}

// SetRollout gives a spec the default of its kind, unless it has a Surge or a MaxUnavailable. A group that runs to its end
// also loses the settings that replace a working machine after some time.
func (k Kind) SetRollout(spec *provisioning.NodeGroupSpec) {
	if k.RunsToEnd {
		spec.Health.MaxAgeSeconds, spec.Capacity.ReturnAfterSeconds = 0, 0
	}
	if k.Switchover { // the successor keeps its slot, so a replacement costs one copy of the data and not two
		spec.Capacity.KeepStandIns = true
	}
	switch rollout := &spec.Rollout; {
	case k.Switchover:
		rollout.Surge = cmp.Or(rollout.Surge, 1)
	case rollout.Surge != 0 || rollout.MaxUnavailable != 0:
	case k.HasRounds:
		rollout.MaxUnavailable = provisioning.Percent(100)
	case k.IsQuorum, k.IsNeeded && max(spec.Count, k.Size) <= 1: // a stand-in would be a member too many, or a second head
		rollout.MaxUnavailable = 1
	}
}

// SparesNoMember reports whether a quorum of this size has no majority left when a member goes. Each of its members
// then waits for a person, or with switchover for a successor.
func SparesNoMember(size int) bool { return size <= 2 }
