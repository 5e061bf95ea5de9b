// This file holds the secrets that all agents of a group get beside the variables of Enroll.

package agents

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/swactor/provisioning"
)

// nameVariable has the name under which the agent must register.
const nameVariable = "AGENT_NAME"

// defaultVariables are those variables of Enroll that an agent can do without, so a secret may override them. If a
// released job system gains a variable, add it here, because a group may have a secret of that name already.
var defaultVariables = []string{"ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE"}

// SetSecrets sets environment variables that each new agent gets beside those of [System.Enroll], such
// as the key of munge or the password of a registry. They travel only in the answer to the shim, so unlike
// the Env of a BootSpec they are in neither the store, the user data nor the journal. Jobs inherit them
// unless the agent's command unsets them.
//
// A call replaces the secrets of the one before, and replaces no machine: agents that run keep what they
// have. The secrets are not stored, so each process has to set them before its controller runs.
//
// The error wraps [provisioning.ErrInvalidConfig] if a shell could not export a variable, and nothing
// changes then. So encode a binary key, for example in base64. A name that Enroll returns too counts as
// a refusal of Enroll, except that a secret may override GitHub's ACTIONS_RUNNER_RETURN_VERSION_DEPRECATED_EXIT_CODE.
func (s *Scaler) SetSecrets(variables map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(variables)) {
		var problem string
		switch {
		case !variablePattern.MatchString(name): // not quoted, because it may be a value in the wrong place
			problem = "the name of a secret must have only letters, digits and underscores, and no digit first"
		case name == nameVariable:
			problem = "the scaler sets " + name + " itself"
		case strings.ContainsRune(variables[name], 0):
			problem = "the secret " + name + " has a NUL byte; encode it, for example in base64"
		default:
			continue
		}
		return fmt.Errorf("%w: agents: %s", provisioning.ErrInvalidConfig, problem)
	}
	s.secrets.Store(new(maps.Clone(variables)))
	return nil
}

// secrets are those of the last SetSecrets. The map is read-only.
type secrets struct {
	atomic.Pointer[map[string]string]
}

// addTo returns a new map with the variables of Enroll and the secrets.
func (s *secrets) addTo(enrolled map[string]string) (map[string]string, error) {
	all := make(map[string]string)
	if set := s.Load(); set != nil {
		maps.Copy(all, *set)
	}
	for _, name := range slices.Sorted(maps.Keys(enrolled)) {
		if _, taken := all[name]; !taken {
			all[name] = enrolled[name]
		} else if !slices.Contains(defaultVariables, name) {
			return nil, provisioning.Rejected(fmt.Errorf("agents: the job system and the group's secrets both set %s", name))
		}
	}
	return all, nil
}

// secretsAmong returns the variables of an agent that its log must not show.
func secretsAmong(variables map[string]string) map[string]string {
	hidden := maps.Clone(variables)
	delete(hidden, nameVariable)
	return hidden
}
