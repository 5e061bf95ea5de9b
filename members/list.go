// This file builds the list that the machines of a group get (M1).

package members

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/membership"
)

// section is the part of a list that has one group.
type section struct {
	group   provisioning.NodeGroupID
	members []entry
	// faltering are the members that are silent or have failed a check, but that the controller does not suspect yet. They stay in the variable
	// of their group, or a single failed check could restart the commands that need them (M3).
	faltering []provisioning.NodeAttemptID
}

func (s section) equal(other section) bool {
	return s.group == other.group && slices.Equal(s.members, other.members) && slices.Equal(s.faltering, other.faltering)
}

// withAddresses returns the members that can be reached.
func (s section) withAddresses() []Member {
	members := slices.Grow([]Member(nil), len(s.members))
	for _, m := range s.members {
		if !m.lacksAddress {
			members = append(members, m.Member)
		}
	}
	return members
}

// list is what all machines of a group get.
type list struct {
	sections []section
	// roster is the last attempt in the list, a hyphen, and a digest. The attempt lets a service with an old store
	// notice that a machine knows more than it does. The digest takes suspected members as up: a turn waits until the
	// members have applied the roster, and would starve if each crash of a member made them begin again.
	roster string
	// version is the roster, and a second digest while a member is suspected.
	version string
	text    string // the part of an answer; see protocol.go
	needed  string // the variables of the needed groups
	// newest is the last attempt that any list of this process has had, or that had a machine when it began.
	newest provisioning.NodeAttemptID
}

// setList builds the list unless it is unchanged, and notes which needed group is missing.
func (v *view) setList(sections []section) {
	if v.list.version != "" && slices.EqualFunc(sections, v.list.sections, section.equal) {
		return
	}
	v.missing, v.needIsDown, v.unreachable = "", false, nil
	var newest provisioning.NodeAttemptID
	for _, s := range sections {
		for _, m := range s.members {
			if m.lacksAddress && !m.adopted && v.unreachable == nil {
				v.unreachable = fmt.Errorf("%s has started without an address, so no other machine can reach it; "+
					"drain it, and its successor will wait for one", m.Key.Node)
			}
			newest = max(newest, m.Key.Attempt)
		}
		if s.group == v.ID {
			continue
		}
		hosts := v.hostsOf(s)
		if hosts == nil && v.missing == "" {
			v.missing = s.group
		}
		v.needIsDown = v.needIsDown || len(hosts) <= len(s.faltering)
	}
	text, needed := v.render(sections)
	rosterText, _ := v.render(withoutSuspicions(sections))
	roster := fmt.Sprintf("%d-%.8x", uint64(newest), sha256.Sum256([]byte(rosterText)))
	v.list = list{sections: sections, roster: roster, version: roster, text: text, needed: needed, newest: max(newest, v.list.newest)}
	if text != rosterText {
		v.list.version = fmt.Sprintf("%s-%.8x", roster, sha256.Sum256([]byte(text)))
	}
}

func withoutSuspicions(sections []section) []section {
	calm := make([]section, len(sections))
	for i, s := range sections {
		calm[i] = section{group: s.group, members: slices.Clone(s.members)}
		for j, m := range s.members {
			if m.State == Suspected {
				calm[i].members[j].State = Up
			}
		}
	}
	return calm
}

// hostsOf returns the addresses in the variable of a section.
func (v *view) hostsOf(s section) (hosts []string) {
	for _, m := range s.members {
		isOffered := s.group == v.ID || m.State == Up || slices.Contains(s.faltering, m.Key.Attempt)
		if isOffered && !m.lacksAddress {
			hosts = append(hosts, m.Host)
		}
	}
	return hosts
}

// mayMislead reports whether the list offers a member of a needed group at an address that it may have lost. That lasts for
// as long as look-ups fail, as with expired credentials, and meanwhile a client that fails shows no fault of its own (M18).
func (v *view) mayMislead() bool {
	isUnconfirmed := func(m entry) bool { return m.mayHaveMoved && m.State == Up }
	return slices.ContainsFunc(v.list.sections, func(s section) bool { return s.group != v.ID && slices.ContainsFunc(s.members, isUnconfirmed) })
}

// render returns the assignments of a list, and the variables of the needed groups.
func (v *view) render(sections []section) (text, needed string) {
	var own, others []string
	var lines strings.Builder
	for _, s := range sections {
		for _, m := range s.members {
			if !m.lacksAddress || s.group == v.ID { // a change command would remove a peer without a line from its cluster
				fmt.Fprintf(&lines, "%s %d %d %s %s\n", s.group, m.Index, uint64(m.Key.Attempt), m.Host, m.State)
			}
		}
		if variable := membership.HostsVariable(s.group) + "=" + strings.Join(v.hostsOf(s), ","); s.group == v.ID {
			own = append(own, variable)
		} else {
			others = append(others, variable)
		}
	}
	if v.Task != nil {
		own = append(own, fmt.Sprint("SWACTOR_COUNT=", v.Count))
	}
	needed = strings.Join(others, " ")
	return assign("own", strings.Join(own, " ")) + assign("needed", needed) + assign("list", lines.String()), needed
}
