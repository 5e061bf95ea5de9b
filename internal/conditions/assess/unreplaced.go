// This file finds out whether a group waits at the limit of Health.MaxUnreplaced.

package assess

import (
	"fmt"

	"github.com/swactor/provisioning/internal/core/wait"
)

// keepsSuspects reports whether the limit keeps any suspected machine from being replaced.
func (g *Group) keepsSuspects() bool { return g.Status.AtLimit != "" && g.Status.Suspected > 0 }

// troubleAtLimit describes what waits at the limit. The text quotes why the successors fail, so it takes the place of that trouble.
func (g *Group) troubleAtLimit() (t wait.Cause, waits bool) {
	t = wait.Cause{Reason: wait.MaxUnreplaced, Detail: g.Status.AtLimit}
	if g.Status.AtLimit != "" && g.Program.Pending && g.AwaitsTurn {
		t.Detail = fmt.Sprintf("the deploy of the program %s waits, because %s", g.Program.Wanted, t.Detail)
		return t, true
	}
	return t, g.keepsSuspects()
}
