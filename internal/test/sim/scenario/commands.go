package scenario

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// command is a word that begins a line. config is not in the table, because it
// is read before the world exists.
type command struct {
	run func(r *runner, words []string) error
	// needsDriver: a shape must come first. quiet: the command changes nothing,
	// so the runner neither drives nor checks after it.
	needsDriver, quiet bool
}

var commands map[string]command

func init() { // in init, because reject refers to the table
	commands = map[string]command{
		"shape":    {run: (*runner).doShape},
		"reject":   {run: (*runner).doReject},
		"rollout":  {run: (*runner).doRollout, quiet: true},
		"keep":     {run: (*runner).doKeep, quiet: true},
		"broken":   {run: (*runner).doBroken, quiet: true},
		"mend":     {run: (*runner).doMend, quiet: true},
		"trigger":  {run: (*runner).doTrigger, needsDriver: true},
		"teardown": {run: (*runner).doTeardown, needsDriver: true},
		"drain":    {run: (*runner).doTeardown, needsDriver: true}, // the old name of teardown
		"pause":    {run: (*runner).doPause, needsDriver: true},
		"resume":   {run: (*runner).doResume, needsDriver: true},
		"replace":  {run: (*runner).doReplace, needsDriver: true},
		"retry":    {run: (*runner).doRetry, needsDriver: true},
		"pass":     {run: (*runner).doPass, needsDriver: true},
		"drive":    {run: (*runner).doDrive, needsDriver: true},
		"answer":   {run: (*runner).doAnswer, needsDriver: true},
		"script":   {run: (*runner).doScript, quiet: true},
		"release":  {run: (*runner).doRelease},
		"remove":   {run: (*runner).doRemove},
		"kill":     {run: (*runner).doKill},
		"stranger": {run: (*runner).doStranger},
		"list":     {run: (*runner).doList, needsDriver: true},
		"event":    {run: (*runner).doEvent, needsDriver: true},
		"advance":  {run: (*runner).doAdvance},
		"jump":     {run: (*runner).doJump},
		"expect":   {run: (*runner).doExpect, quiet: true},
	}
}

func (r *runner) doShape(words []string) error {
	shape, err := parseShape(words)
	if err != nil {
		return err
	}
	for i := range shape.Groups {
		shape.Groups[i].Rollout = r.rollouts[shape.Groups[i].GroupID]
	}
	if err := r.update(shape); err != nil {
		return wrong("the shape to be accepted", err.Error())
	}
	return nil
}

func (r *runner) doReject(words []string) error {
	if len(words) == 0 || words[0] != "shape" {
		return wrong("reject shape", "reject "+strings.Join(words, " "))
	}
	shape, err := parseShape(words[1:])
	if err != nil {
		return err
	}
	before, err := r.known()
	if err != nil {
		return err
	}
	refusal := r.update(shape)
	if refusal == nil {
		return wrong("the shape to be refused", "it accepted")
	}
	r.trace.add("    refused: %v", refusal)
	after, err := r.known()
	if err != nil {
		return err
	}
	if !bytes.Equal(before, after) {
		return wrong(fmt.Sprintf("the refusal to change nothing: %s", before), string(after))
	}
	return nil
}

// doRollout sets the policy of a group in the next shapes.
func (r *runner) doRollout(words []string) error {
	if len(words) == 0 {
		return wrong("a group", "nothing")
	}
	var policy provisioning.Rollout
	for _, word := range words[1:] {
		key, value, err := parseAssignment(word)
		if err != nil {
			return err
		}
		switch key {
		case "unavailable":
			err = policy.MaxUnavailable.UnmarshalText([]byte(value))
		case "surge":
			err = policy.Surge.UnmarshalText([]byte(value))
		case "min-ready":
			var wait time.Duration
			wait, err = parseDuration(value)
			policy.MinReadySeconds = int(wait / time.Second)
		case "halt-after":
			policy.HaltAfter, err = parseCount(value)
		default:
			return wrong("unavailable, surge, min-ready or halt-after", quoted(key))
		}
		if err != nil {
			return err
		}
	}
	r.rollouts[provisioning.NodeGroupID(words[0])] = policy
	return nil
}

// doKeep sets what must hold at every event from here on.
func (r *runner) doKeep(words []string) error {
	if len(words) != 2 || words[0] != "up" && words[0] != "live" {
		return wrong("up or live, and a number", quoted(strings.Join(words, " ")))
	}
	n, err := parseCount(words[1])
	if words[0] == "up" {
		r.keepUp = n
	} else {
		r.keepLive = n
	}
	return err
}

func (r *runner) doBroken(words []string) error {
	if len(words) != 1 {
		return wrong("an image", quoted(strings.Join(words, " ")))
	}
	r.broken[words[0]] = true
	return nil
}

func (r *runner) doMend(words []string) error {
	clear(r.broken)
	r.fake.ClearScripts()
	return nothingElse(words)
}

// known returns everything that a refused shape must not change.
func (r *runner) known() ([]byte, error) {
	if r.driver == nil {
		return nil, nil
	}
	requeue, _ := r.driver.RequeueAt()
	return json.Marshal([]any{r.driver.Snapshot(), requeue, r.driver.Converged(r.shape.Generation), r.driver.Plan(r.now()).Actions})
}

func (r *runner) doTrigger(words []string) error {
	r.driver.Trigger()
	return nothingElse(words)
}

func (r *runner) doTeardown(words []string) error {
	if err := nothingElse(words); err != nil {
		return err
	}
	if err := r.driver.Teardown(context.Background()); err != nil {
		return wrong("the teardown to be accepted", err.Error())
	}
	return r.updated(provisioning.ClusterShape{RunID: r.shape.RunID, Generation: r.driver.Generation()})
}

func (r *runner) doPause(words []string) error {
	if r.frozen = len(words) > 0 && words[0] == "all"; r.frozen {
		r.driver.PauseAll(context.Background())
		return nothingElse(words[1:])
	}
	r.driver.Pause(context.Background())
	return nothingElse(words)
}

func (r *runner) doResume(words []string) error {
	r.frozen = false
	r.driver.Resume(context.Background())
	return nothingElse(words)
}

func (r *runner) doReplace(words []string) error {
	if len(words) != 1 {
		return wrong("a slot", quoted(strings.Join(words, " ")))
	}
	slot, err := parseSlot(words[0])
	if err != nil {
		return err
	}
	if _, err := r.driver.Replace(slot, "by hand"); err != nil {
		return wrong("a slot that is there", err.Error())
	}
	return nil
}

func (r *runner) doRetry(words []string) error {
	if len(words) != 1 {
		return wrong("a group", quoted(strings.Join(words, " ")))
	}
	if err := r.driver.Retry(provisioning.NodeGroupID(words[0])); err != nil {
		return wrong("a group that is desired", err.Error())
	}
	return nil
}

func (r *runner) doPass(words []string) error {
	if err := nothingElse(words); err != nil {
		return err
	}
	return r.pass()
}

func (r *runner) doDrive(words []string) error {
	if err := nothingElse(words); err != nil {
		return err
	}
	return r.drive()
}

func (r *runner) doAnswer(words []string) error {
	r.answer()
	return nothingElse(words)
}

func nothingElse(words []string) error {
	if len(words) > 0 {
		return wrong("nothing else in the line", quoted(words[0]))
	}
	return nil
}

// parseCall parses "SLOT OP" and returns the remaining words.
func parseCall(words []string) (provisioning.LogicalNodeID, provisioning.OperationKind, []string, error) {
	if len(words) < 2 {
		return "", 0, nil, wrong("a slot and an operation", quoted(strings.Join(words, " ")))
	}
	slot, err := parseSlot(words[0])
	if err != nil {
		return "", 0, nil, err
	}
	kind, err := parseOperation(words[1])
	return slot, kind, words[2:], err
}

// parseOutcomes parses outcomes that fit the operation.
func parseOutcomes(kind provisioning.OperationKind, words []string) ([]fakebackend.Outcome, error) {
	var all []fakebackend.Outcome
	for _, word := range words {
		outcomes, err := fakebackend.ParseOutcome(word)
		if err == nil {
			err = outcomes[0].Fits(kind)
		}
		if err != nil {
			return nil, wrong("an outcome of "+operationWord(kind), err.Error())
		}
		all = append(all, outcomes...)
	}
	if all == nil {
		return nil, wrong("an outcome", "nothing")
	}
	return all, nil
}

func (r *runner) doScript(words []string) error {
	slot, kind, rest, err := parseCall(words)
	if err != nil {
		return err
	}
	outcomes, err := parseOutcomes(kind, rest)
	if err != nil {
		return err
	}
	r.fake.Script(slot, kind, outcomes...)
	return nil
}

func (r *runner) doRelease(words []string) error {
	slot, kind, rest, err := parseCall(words)
	if err != nil {
		return err
	}
	outcomes, err := parseOutcomes(kind, rest)
	if err != nil {
		return err
	}
	if len(outcomes) != 1 {
		return wrong("one outcome", strings.Join(rest, " "))
	}
	if err := r.fake.Release(slot, kind, outcomes[0]); err != nil {
		return wrong("a hanging call to release", err.Error())
	}
	return nil
}

func (r *runner) doRemove(words []string) error { return endMachines(words, r.fake.Remove) }

func (r *runner) doKill(words []string) error { return endMachines(words, r.fake.Kill) }

func endMachines(words []string, end func(provisioning.LogicalNodeID) int) error {
	if len(words) != 1 {
		return wrong("a slot", quoted(strings.Join(words, " ")))
	}
	slot, err := parseSlot(words[0])
	if err != nil {
		return err
	}
	if end(slot) == 0 {
		return wrong("a live machine of "+words[0], "none")
	}
	return nil
}

func (r *runner) doStranger(words []string) error {
	if len(words) == 0 {
		return wrong("a slot or none", "nothing")
	}
	var key provisioning.ExternalKey
	if words[0] != "none" {
		slot, err := parseSlot(words[0])
		if err != nil {
			return err
		}
		key = provisioning.ExternalKey{Run: r.config.run, Node: slot}
		for _, word := range words[1:] {
			name, value, err := parseAssignment(word)
			if err != nil {
				return err
			}
			switch name {
			case "attempt":
				n, err := parseNumber(value)
				if err != nil {
					return err
				}
				key.Attempt = provisioning.NodeAttemptID(n)
			case "run":
				key.Run = provisioning.RunID(value)
			default:
				return wrong("attempt=N or run=NAME", quoted(word))
			}
		}
		if key.Attempt == 0 {
			return wrong("attempt=N", "none")
		}
	} else if len(words) > 1 {
		return nothingElse(words[1:])
	}
	r.strangers[r.fake.Add(key).Lease] = true
	return nil
}

// doList lists the machines as a controller does, and delivers the list unless the
// listing fails.
func (r *runner) doList(words []string) error {
	without, slow := make(map[provisioning.LogicalNodeID]bool), time.Duration(0)
	for _, word := range words {
		if word == "error" {
			r.fake.FailLists(errors.New("the page is missing"))
			defer r.fake.FailLists(nil)
			continue
		}
		key, value, err := parseAssignment(word)
		if err != nil {
			return wrong("error, without=SLOT,... or slow=D", quoted(word))
		}
		switch key {
		case "without":
			for name := range strings.SplitSeq(value, ",") {
				slot, wrong := parseSlot(name)
				err = cmp.Or(err, wrong)
				without[slot] = true
			}
		case "slow":
			slow, err = parseDuration(value)
		default:
			return wrong("error, without=SLOT,... or slow=D", quoted(word))
		}
		if err != nil {
			return err
		}
	}
	listing := &provisioning.Listing{BeganAt: r.now()}
	for m, err := range (fakebackend.Lister{Backend: r.fake}).ListMachines(context.Background(), r.config.run) {
		if err != nil {
			r.trace.add("    %s the listing failed after %d machines: %v", r.moment(), len(listing.Machines), err)
			return nil
		}
		if !without[m.Key.Node] {
			listing.Machines = append(listing.Machines, m)
		}
	}
	o := provisioning.Observation{Kind: provisioning.MachinesListed, Listing: listing}
	if slow <= 0 {
		r.driver.Deliver(o)
		return nil
	}
	r.fake.At(r.fake.Now().Add(slow), func() { r.inbox = append(r.inbox, o) })
	return nil
}

func (r *runner) doAdvance(words []string) error {
	if len(words) != 1 {
		return wrong("a duration", quoted(strings.Join(words, " ")))
	}
	d, err := parseDuration(words[0])
	if err != nil {
		return err
	}
	if d < 0 {
		return wrong("a duration that is not negative; jump goes back", quoted(words[0]))
	}
	if err := r.advance(d); err != nil {
		return err
	}
	r.tell()
	return nil
}

func (r *runner) doJump(words []string) error {
	if len(words) != 1 {
		return wrong("a duration", quoted(strings.Join(words, " ")))
	}
	d, err := parseDuration(words[0])
	if err != nil {
		return err
	}
	r.jump(d)
	r.tell()
	return nil
}

// tell shows the driver the current time, as every controller does when it
// checks whether something is due. Without this, a clock that was set back
// would lengthen the next wait.
func (r *runner) tell() {
	if r.driver != nil {
		r.driver.TriggerIfDue(r.now())
	}
}

var streamWords = []string{"joined", "closed", "failed", "lost", "suspected", "alive", "retired", "stage", "ends"}

func (r *runner) doEvent(words []string) error {
	if len(words) < 2 {
		return wrong("a slot and what is seen of it", quoted(strings.Join(words, " ")))
	}
	slot, err := parseSlot(words[0])
	if err != nil {
		return err
	}
	what, stage, hasStage := strings.Cut(words[1], "=")
	if !slices.Contains(streamWords, what) || hasStage != (what == "stage" || what == "ends") {
		return wrong("joined, closed, failed, lost, suspected, alive, retired, stage=STAGE or ends=D", quoted(words[1]))
	}
	attempt, id := provisioning.NodeAttemptID(0), ""
	for _, word := range words[2:] {
		key, value, err := parseAssignment(word)
		if err != nil {
			return err
		}
		switch key {
		case "attempt":
			n, err := parseNumber(value)
			if err != nil {
				return err
			}
			attempt = provisioning.NodeAttemptID(n)
		case "id":
			id = value
		default:
			return wrong("attempt=N or id=NAME", quoted(word))
		}
	}
	if attempt == 0 {
		node, ok := r.driver.Node(slot)
		if !ok {
			return wrong("a slot that is there, or attempt=N", words[0]+", which is not")
		}
		attempt = node.Attempt
	}
	o, err := r.observation(slot, attempt, what, stage, id)
	if err != nil {
		return err
	}
	r.driver.Deliver(o)
	return nil
}

// observation makes an observation of the bootstrap stream. id is the agent
// that joined, or for other observations the session.
func (r *runner) observation(slot provisioning.LogicalNodeID, attempt provisioning.NodeAttemptID, what, stage, id string) (provisioning.Observation, error) {
	key := provisioning.ExternalKey{Run: r.config.run, Node: slot, Attempt: attempt}
	o := provisioning.Observation{Node: slot, Attempt: attempt, Session: r.fake.SessionID(key)}
	if what == "joined" {
		o.Kind, o.Swactor = provisioning.SwactorJoined, fakebackend.SwactorID(key)
		if id != "" {
			o.Swactor = provisioning.SwactorID(id)
		}
		return o, nil
	}
	if id != "" {
		o.Session = provisioning.BootstrapSessionID(id)
	}
	switch what {
	case "closed":
		o.Kind = provisioning.BootstrapClosed
	case "failed":
		o.Kind, o.Reason = provisioning.BootstrapFailed, "the bootstrap broke"
	case "lost":
		o.Kind, o.Reason, o.Session = provisioning.NodeLost, "the machine is gone", ""
	case "suspected":
		o.Kind, o.Reason, o.Session = provisioning.NodeSuspected, "the agent is silent", ""
	case "alive":
		o.Kind, o.Session = provisioning.NodeAlive, ""
	case "retired":
		o.Kind, o.Session = provisioning.RetireRequested, ""
	case "ends":
		left, err := parseDuration(stage)
		o.Kind, o.At, o.Session = provisioning.LeaseEnds, r.now().Add(left), ""
		return o, err
	case "stage":
		o.Kind = provisioning.BootstrapProgress
		if err := o.Stage.UnmarshalText([]byte(stage)); err != nil || o.Stage == provisioning.NoBootstrapStage {
			return o, wrong("a bootstrap stage, like SSHReady", quoted(stage))
		}
	}
	return o, nil
}
