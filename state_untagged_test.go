package provisioning

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/core/tag"
	"github.com/swactor/provisioning/internal/format/codec"
)

// releasedTexts has what releases have stored in the fields of a node. Do not reword them with the messages.
var releasedTexts = []struct {
	field uint64
	text  string
	want  MessageTag
}{
	{41, "no endpoint yet: no route", tag.NoAddressYet},
	{41, "no join yet: the image is being pulled", tag.NoJoinYet},
	{41, "could not create the machine: provisioning: given up in the queue of the rate limiter", tag.NoTurn},
	{41, "could not create the machine: interrupted by a stop: context canceled", tag.Stopped},
	{41, "could not destroy the machine: the executor was closed", tag.Stopped},
	{41, "could not create the machine: interrupted by a stop: provisioning: given up in the queue of the rate limiter: context canceled", tag.StoppedInLine},
	{41, "could not drain the node: it is kept until its provider answers, because the fault may be in the service's own network", tag.SeemsOffline},
	{41, "could not create the machine: boom", tag.None},

	{51, "the provider lists it as dead", tag.ListedDead},
	{51, "the job system lists the agent as offline", tag.ListedAsUnfit},
	{51, "the provider does not list it any more", tag.None},

	{40, "the node was lost: the provider lists it as dead", tag.ListedDead},
	{40, "the bootstrap did not finish in time: the image is being pulled", tag.BootTimeout},
	{40, "the node was lost", tag.None},
	{62, "the bootstrap did not finish in time", tag.BootTimeout},

	{77, "provisioning: the drain is held: its proxies have yet to take it out of their lists", tag.AwaitsProxies},
	{77, "it may have data, and its group has yet to agree", tag.DataUnasked},
	{77, "provisioning: the drain is held: its group has data, and is not done with the machine yet", tag.DataTenantBusy},
	{77, "provisioning: the drain is held: its group has data, and is missing from the desired state; put the group back, " +
		"or give it a count of 0, which erases the data", tag.DataRetained},
	{77, "provisioning: the drain is held: its group has data, and is missing from the desired state or has a count of 0; " +
		"put the group back, or erase the group", tag.DataHeldAtZero},
	{77, "provisioning: the drain is held: it may have data, and its group is missing or no longer configured to have any; put that back, " +
		"or give the machine up, which erases its disk", tag.DataFlagged},
	{77, "provisioning: the drain is held: what held it is no longer configured; bring that back, or report the machine as lost", tag.TenantGone},
	{77, "provisioning: the drain is held: it has its turn, and waits until its proxies have dropped it", tag.None},
}

// taggedField returns the text and the tag that a node stores under the number of a field.
func taggedField(n *node, field uint64) (*string, *MessageTag) {
	switch state := n.mutableRareState(); field {
	case 40:
		return &state.failedReason, &state.failedTag
	case 41:
		return &state.lastError, &state.lastErrorTag
	case 51:
		return &state.loss.reason, &state.loss.tag
	case 62:
		return &n.past.reason, &n.past.tag
	default:
		return &state.drainHold, &state.holdTag
	}
}

func TestOnlyAnOldRecordGetsItsTagsFromItsTexts(t *testing.T) {
	now := nearestInstant(testNow)
	write := func(n *node) (f codec.Fields) {
		n.fields(&f, now)
		return f
	}
	for _, c := range releasedTexts {
		n := mustImportNode(t, nodeWith(asReady))
		n.past = &pastFailures{times: 1}
		read := func(written codec.Fields) MessageTag {
			f, err := readFields(written.Bytes)
			require.NoError(t, err)
			back := newNode(n.id, 0, n.template, 0)
			back.fields(f, now)
			require.False(t, f.Bad)
			text, itsTag := taggedField(back, c.field)
			require.Equal(t, c.text, *text)
			return *itsTag
		}

		old := write(n)
		codec.Text(&old, c.field, &c.text)
		require.Equal(t, c.want, read(old), c.text)

		text, itsTag := taggedField(n, c.field)
		*text = c.text
		for _, stored := range []MessageTag{c.want, tag.None, tag.PutOff} {
			*itsTag = stored
			require.Equal(t, stored, read(write(n)), c.text)
		}
		*itsTag = 200
		require.Equal(t, tag.None, read(write(n)), "the tag of a later release")
	}
}

func TestAnOldHaltGetsItsTagFromItsText(t *testing.T) {
	for text, want := range map[string]MessageTag{
		"no machine with the new spec could be had for five minutes": tag.Shortage,
		"the bootstrap did not finish in time":                       tag.BootTimeout,
		"the bootstrap failed":                                       tag.None,
	} {
		var old codec.Fields
		new(rolloutState).fields(&old)
		codec.Text(&old, 7, &text)
		f, err := readFields(old.Bytes)
		require.NoError(t, err)
		var read rolloutState
		read.fields(f)
		require.Equal(t, want, read.lastFailureTag, text)

		doc := stateDocument{Rollouts: []rolloutText{{Reason: text}}}
		doc.addOldTags()
		require.Equal(t, want, doc.Rollouts[0].Tag, text)
	}
}

// withoutTags turns JSON into what an earlier release would have written.
func withoutTags(text []byte) []byte {
	return regexp.MustCompile(`,"(tag|\w+Tag)":"\w+"|,"tagged":true`).ReplaceAll(text, nil)
}

func TestTagsOutlastTheJSONOfAStateAndAJournal(t *testing.T) {
	awaitsProxies := fmt.Errorf("%w: its proxies have yet to take it out of their lists", ErrDrainHeld)
	noTurn := NotStarted(errors.New("provisioning: given up in the queue of the rate limiter"))
	for name, c := range map[string]struct {
		tell  func(*driverStory, MessageTag)
		tagOf func(ManagedNode) MessageTag
		want  MessageTag
	}{
		"a hold": {func(s *driverStory, given MessageTag) {
			s.ready()
			s.update()
			s.drive()
			s.endBecause(DrainNode, tag.Mark(given, awaitsProxies))
		}, func(m ManagedNode) MessageTag { return m.Record.Leaving.HeldTag }, tag.AwaitsProxies},

		"an error": {func(s *driverStory, given MessageTag) {
			s.climb(CreateLease)
			s.endBecause(CreateLease, tag.Mark(given, noTurn))
		}, func(m ManagedNode) MessageTag { return m.Retry.LastErrorTag }, tag.NoTurn},

		"a suspicion": {func(s *driverStory, given MessageTag) {
			s.ready()
			s.say(Observation{Kind: NodeSuspected, Reason: "the job system lists the agent as offline", Tag: given})
		}, func(m ManagedNode) MessageTag { return m.Record.LossTag }, tag.ListedAsUnfit},
	} {
		// Without its tag, the text is that of a user who happens to have chosen our words.
		for _, given := range []MessageTag{c.want, tag.None} {
			t.Run(name+"/"+given.String(), func(t *testing.T) {
				var journal bytes.Buffer
				s := newDriverStory(t, Config{Drains: true, Journal: &journal}, groupWithImage("w", 1, "v1"))
				c.tell(s, given)
				require.Equal(t, given, c.tagOf(mustFindNode(t, s.d, "w-0")))

				inState := func(text []byte) MessageTag {
					var state ClusterState
					require.NoError(t, json.Unmarshal(text, &state))
					m, _ := state.Node("w-0")
					return c.tagOf(m)
				}
				state := []byte(stateAsJSON(t, s.d.Snapshot()))
				require.Equal(t, given, inState(state))
				require.Equal(t, c.want, inState(withoutTags(state)), "an old state")

				inReplay := func(text []byte) MessageTag {
					report, err := Replay(bytes.NewReader(text))
					require.NoError(t, err)
					require.NoError(t, report.Difference)
					return c.tagOf(mustFindNode(t, report.Driver, "w-0"))
				}
				var old []byte
				var sum uint32
				for line := range strings.Lines(journal.String()) {
					bare := line[:strings.LastIndex(line, checksumStart)] + "}"
					old, sum = appendChecksummed(old, withoutTags([]byte(bare)), sum)
				}
				require.Equal(t, given, inReplay(journal.Bytes()))
				require.Equal(t, c.want, inReplay(old), "an old journal")
			})
		}
	}
}
