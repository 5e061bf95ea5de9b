// This file waits for cloud-init, and keeps the agent from a machine whose set-up has failed.

package sshboot

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/swactor/provisioning"
)

// awaitSetup returns the state of the agent, as state.sh prints it. The error is a Rejected if the
// agent is new and cloud-init has failed.
func (s *session) awaitSetup(ctx context.Context) (state string, err error) {
	said, err := s.await(ctx, "state", s.stateVariables())
	if err != nil {
		return "", failed(fmt.Errorf("sshboot: cannot look at the machine: %w", err))
	}
	state, failure, hasFailed := strings.Cut(said, ": ")
	if hasFailed && s.needsGoodSetup() {
		return "", provisioning.Rejected(fmt.Errorf("sshboot: the set-up has failed: %s; see /var/log/cloud-init-output.log on the machine, "+
			"and mend the user data, or let the backend ignore errors of the set-up if this one does no harm", failure))
	}
	return state, nil
}

func (s *session) needsGoodSetup() bool {
	return !s.backend.config.IgnoreSetupErrors && s.machine.Place == ""
}

// stateVariables returns the variables of state.sh.
func (s *session) stateVariables() variables {
	timeout := s.backend.config.CloudInitTimeout
	if !s.needsGoodSetup() {
		timeout = cmp.Or(timeout, defaultCloudInitTimeout)
	}
	set := variables{"cloud_init": s.backend.cloudInitDir, "minutes": ""}
	if timeout != 0 {
		set["minutes"] = strconv.Itoa(int(math.Ceil(timeout.Minutes())))
	}
	return set
}
