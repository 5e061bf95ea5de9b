// This file remembers which machines have got the present secrets, so that a status can name the others.

package members

import "github.com/swactor/provisioning"

// giveTo returns the assignment for a machine whose command is about to start.
func (s *secrets) giveTo(key provisioning.ExternalKey) string {
	if s.given == nil {
		s.given = make(map[provisioning.LogicalNodeID]provisioning.NodeAttemptID)
	}
	s.given[key.Node] = key.Attempt
	return assign("secrets", s.words)
}

// HasGivenSecrets reports whether this keeper has sent a machine the secrets of the last [Keeper.SetSecrets].
func (t *tenant) HasGivenSecrets(key provisioning.ExternalKey) bool {
	t.keeper.mu.Lock()
	defer t.keeper.mu.Unlock()
	return t.secrets.given[key.Node] == key.Attempt
}
