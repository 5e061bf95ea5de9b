// This file connects the program of a group to the controller, and to the other groups (M20).

package members

import (
	"context"
	"fmt"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/core"
	"github.com/swactor/provisioning/internal/format/archive"
	"github.com/swactor/provisioning/internal/format/checkout"
	"github.com/swactor/provisioning/members/internal/clock"
	"github.com/swactor/provisioning/members/internal/group"
)

// deploys stores the program of a group, and carries out what the view decides about it.
type deploys struct {
	*base
	relations *relations

	// archives has the files of programs if a manager stores them for many clusters. Otherwise it is nil, and they are in the memos.
	archives archive.Source

	files checkout.Packed // those of Own, which change if they are not settled yet

	// requests counts the calls that have changed the memo, and storedRequests those whose change the store has.
	requests, storedRequests uint64

	deployEvents []core.CommandEvent // the oldest first

	// Only Serve uses these.
	programText []byte // the encoding of StoredProgram, or nil if the store may have something else
	ownIsStored bool
	sweptAt     clock.Instant
}

// UseArchivesOf implements [core.Members].
func (de *deploys) UseArchivesOf(source archive.Source) { de.archives = source }

// keepEvents is called for each successor, and succeed only for one that goes on with what the last tenant knew.
func (de *deploys) keepEvents(was *deploys) { de.deployEvents = slices.Clone(was.deployEvents) }

func (de *deploys) succeed(was *deploys) {
	de.requests = was.requests
	de.storedRequests = was.storedRequests
}

// resumeProgram is beginProgram for a successor. Its memo may be ahead of the store, and the reports that have changed it will
// not be news again.
func (de *deploys) resumeProgram(memosAreStored bool) {
	memo := de.Program
	de.beginProgram(memosAreStored)
	if memo.Wanted != "" {
		de.Program = memo
	}
}

// noteRequest is called when a person has changed the memo. It returns the argument for hasStored.
func (de *deploys) noteRequest() uint64 {
	de.requests++
	return de.requests
}

func (de *deploys) hasStored(request uint64) bool { return de.storedRequests >= request }

// ShapeIsSettled implements [core.Members].
func (de *deploys) ShapeIsSettled() {
	de.keeper.mu.Lock()
	defer de.keeper.mu.Unlock()
	de.SettleShape()
	de.rouse()
}

// ConfirmAhead implements [core.Members].
func (de *deploys) ConfirmAhead(ctx context.Context, c *provisioning.Controller) error {
	return changeRollout(ctx, c, de.ID, func(t *tenant) error {
		t.ConfirmAllPrograms()
		return nil
	})
}

// changeRollout changes the memo of a group's program, and returns once that is stored.
func changeRollout(ctx context.Context, c *provisioning.Controller, group provisioning.NodeGroupID, change func(*tenant) error) error {
	if err := core.Root.AwaitSpec(ctx, c); err != nil {
		return err
	}
	noProgram := invalid(group, "Program", "is not set")
	var request uint64
	a := action{
		admit: func(t *tenant) error {
			if t.Own == nil {
				return noProgram
			}
			return nil
		},
		isReady: func(t *tenant) bool { return !t.AwaitsProgram() },
		apply: func(t *tenant) error {
			if err := change(t); err != nil {
				return err
			}
			request = t.deploys.noteRequest()
			return nil
		},
		isStored: func(t *tenant) bool { return t.deploys.hasStored(request) },
	}
	return a.run(ctx, c, group, noProgram)
}

// lookAtProgram is the last part of a look. A group without a program has it too, because it may need a group with a program.
func (de *deploys) lookAtProgram(records []provisioning.ManagedNode) {
	neighbors := de.readNeighbors()
	if neighbors != de.Neighbors { // it passes along a chain of needs, one group in each step
		de.keeper.noteChange()
	}
	de.TakeNeighbors(neighbors)
	de.Kind.FollowNeededProgram()
	if de.Own == nil {
		return
	}
	de.noteForgotten()
	isWanted := de.FollowProgram()
	if !isWanted {
		return
	}
	if !de.IsFinite {
		de.carryOut(de.Kind.Misfits())
		de.Roll(surroundings{de, records})
	}
	de.TidyPrograms(func(key provisioning.ExternalKey) bool { return de.controller.Driver().Standing(key).NewSpec })
}

func (de *deploys) readNeighbors() (n group.Neighbors) {
	for _, id := range de.Needs {
		needed := de.peers[id]
		if needed.View == de.View {
			continue
		}
		n.NeedIsTried = n.NeedIsTried || needed.TriesUsers()
		if n.ChangingNeed == "" && needed.HoldsUsers() {
			n.ChangingNeed = fmt.Sprintf("the group %q has not finished the deploy of its new program", id)
		}
	}
	if de.IsFinite && n.ChangingNeed == "" {
		if earlier := de.controller.Driver().StatusOf(de.ID).Awaits; earlier != "" {
			n.ChangingNeed = fmt.Sprintf("the group %q has not finished its rollout", earlier)
		}
	}
	if de.Needed && de.TriesUsers() {
		for _, user := range de.peers {
			isUser := de.IsNeededBy(user.View)
			n.UserFails = n.UserFails || isUser && (user.SomeFail || user.UserFails)
		}
	}
	return n
}
