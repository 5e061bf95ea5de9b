// Package needs lets package members tell a scaler about the groups that its group needs. The needs are declared
// once, to the keeper, however a group is sized, and neither package imports the other.
package needs

import (
	"maps"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core/seam"
)

// HostVariable has the address of the machine itself.
const HostVariable = "SWACTOR_HOST"

// User is a tenant that follows the needs of its group itself. It gives its machines back when a needed group goes.
// The keeper may hold its lock during these calls, so a User must not call its Source under a lock that they take.
type User interface {
	// UseNeeds returns false if the tenant cannot follow needs.
	UseNeeds(Source) bool
	// OwesRemoval reports whether it has yet to try once to deregister one of its machines.
	OwesRemoval() bool
	// GivenTo returns the addresses that a machine has, which are empty before its command starts. It returns false until
	// the tenant has read them from the store.
	GivenTo(provisioning.ExternalKey) (Given, bool)
}

// Source knows the needs of one group. It is safe for concurrent use.
type Source interface {
	seam.AddressUser
	ReadNeeds(*provisioning.Controller) State
}

// State is what the needed groups look like. The zero value is that of a group without needs. Its maps are read-only.
type State struct {
	// Hosts has the addresses that are up of each needed group, with commas, by the name of its variable. Own has all
	// addresses of a group that names itself.
	Hosts, Own map[string]string
	// Missing is a needed group that has no machine up.
	Missing provisioning.NodeGroupID
	// Falters says that all machines of a needed group are silent or have failed their last check. It comes before
	// Missing, which waits for the suspicions of the controller.
	Falters bool
	// Restarted says that most machines of a needed group have just reported an exit or a reboot, or have yet to report
	// to this process. So the group may have been down while the service could not look.
	Restarted bool
	// Going is a needed group that goes altogether, or has gone: it is torn down, is removed or has a count of 0.
	// It may also be a head that is replaced by plan, and waits for the jobs until then.
	Going provisioning.NodeGroupID
	// Gone says that such a group will not answer again: each of its machines has been let go, or has been down for its tolerance.
	Gone bool
	// Retiring has the members of needed quorums that are replaced by plan, and wait for the jobs that have no other server.
	Retiring []Server
}

// Server is a machine of a needed group.
type Server struct{ Variable, Host string }

// Variables returns a new map with Hosts and Own.
func (s *State) Variables() map[string]string {
	all := make(map[string]string)
	maps.Copy(all, s.Hosts)
	maps.Copy(all, s.Own)
	return all
}

// Given is the Hosts with which a command has started, such as "SWACTOR_HOSTS_A=10.0.0.1,10.0.0.2 SWACTOR_HOSTS_B=10.0.0.3".
// Stores have this form, so it cannot change.
type Given string

// Given returns Hosts in the form that a scaler stores.
func (s *State) Given() Given {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(s.Hosts)) {
		words = append(words, name+"="+s.Hosts[name])
	}
	return Given(strings.Join(words, " "))
}

// HasMoved reports whether a needed group is up, but at none of the addresses that a command was given (M3).
func (s *State) HasMoved(given Given) bool {
	for word := range strings.FieldsSeq(string(given)) {
		name, had, _ := strings.Cut(word, "=")
		isKnown := func(host string) bool { return slices.Contains(strings.Split(had, ","), host) }
		if up := s.Hosts[name]; up != "" && !slices.ContainsFunc(strings.Split(up, ","), isKnown) {
			return true
		}
	}
	return false
}

// ReliesOn reports whether a server is up beside others, and is the only one of them that a command was given.
func (s *State) ReliesOn(given Given, server Server) bool {
	up := strings.Split(s.Hosts[server.Variable], ",")
	for word := range strings.FieldsSeq(string(given)) {
		if had, isOfGroup := strings.CutPrefix(word, server.Variable+"="); isOfGroup && len(up) > 1 {
			isUnknown := func(host string) bool { return !slices.Contains(strings.Split(had, ","), host) }
			return slices.Equal(slices.DeleteFunc(up, isUnknown), []string{server.Host})
		}
	}
	return false
}

// WillMove reports whether a command relies on a server that is retiring.
func (s *State) WillMove(given Given) bool {
	return slices.ContainsFunc(s.Retiring, func(server Server) bool { return s.ReliesOn(given, server) })
}
