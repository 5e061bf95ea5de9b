// This file reads the queue at once, for a program that tests its settings.

package githubprovisioning

import (
	"context"
	"fmt"

	"github.com/swactor/provisioning"
)

// Check reads the queued jobs of each repository, so that the next survey has them. A survey alone does not
// wait for a poll: with a misspelled repository, it reports an empty queue.
//
// Check takes about four requests for each repository, and one for each run that it reads. It does not spread
// them over time as polls do, so do not call it regularly. The error wraps [provisioning.ErrRejected] if GitHub
// refuses the credentials or a repository. After any other error, the queue is unknown.
func (s *Server) Check(ctx context.Context) error {
	a := s.actions
	p := &poller{client: a.poller.client, owner: a.poller.owner, queue: a.queue, runners: a.runners, hear: a.hear, hurries: true}
	for _, name := range a.runners.scope.repos {
		err := p.poll(ctx, &repository{name: name, runs: map[runID]*run{}})
		if statusOf(err)/100 == 4 {
			return provisioning.Rejected(fmt.Errorf("cannot poll %s/%s; check its name, and the permission to read its actions: %w", p.owner, name, err))
		} else if err != nil {
			return fmt.Errorf("cannot poll %s/%s: %w", p.owner, name, err)
		}
	}
	return nil
}
