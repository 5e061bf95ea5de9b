package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// play runs the program and returns what it printed.
func play(t *testing.T, args ...string) string {
	t.Helper()
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), args, &out))
	return out.String()
}

func newTestStory(t *testing.T, seed uint64, shown view) *story {
	shape, err := readShape("")
	require.NoError(t, err)
	s, err := newStory(seed, shape, shown, nil)
	require.NoError(t, err)
	return s
}

func TestSeeds(t *testing.T) {
	var all strings.Builder
	for seed := range 50 {
		stdout := play(t, "-plain", "-seed", fmt.Sprint(seed))
		require.Contains(t, stdout, " lost, 0 left\n", "seed %d", seed)
		require.True(t, strings.HasSuffix(stdout, "All checks passed.\n"), "seed %d", seed)
		all.WriteString(stdout)
	}
	// The seeds cover every kind of fault.
	for _, trouble := range []string{
		"Ambiguous: no answer before the deadline",
		"Ambiguous: scripted loss of the answer",
		"Ambiguous: the backend panicked",
		"Rejected: out of capacity",
		"Rejected: scripted throttling",
		"LeaseLost: the machine of this key is dead",
		" LookupEndpoint ",
		"could not start the boot: scripted rejection",
		"(R7 cancel-bootstrap)",
		"3 failures with the new spec, the last: the bootstrap failed: the agent ends with status 1",
		"RolloutDone worker",
	} {
		require.True(t, strings.Contains(all.String(), trouble), trouble)
	}
}

func TestTroublesAreOutcomes(t *testing.T) {
	for _, trouble := range troubles {
		for _, text := range trouble.outcomes {
			outcomes, err := fakebackend.ParseOutcome(text)
			require.NoError(t, err)
			require.NoError(t, outcomes[0].Fits(trouble.kind))
			require.NotContains(t, text, "hang", "a hanging call would never be released")
		}
	}
}

// A bad shape is refused, and nothing is started.
func TestBadShape(t *testing.T) {
	name := filepath.Join(t.TempDir(), "shape.json")
	for text, want := range map[string]string{
		"": "is empty",
		`{"runId": "r", "generation": 1, "groups": [{"groupId": "w", "cuont": 1}]}`: `did you mean "count"`,
		`{"runId": "r", "groups": []}`: "no group",
		`{"runId": "r", "generation": 1, "groups": [{"groupId": "w", "count": -1}]}`: "must not be negative",
	} {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
		var out bytes.Buffer
		require.ErrorContains(t, run(t.Context(), []string{name}, &out), want)
		require.Empty(t, out.String())
	}
}

// A group without a rollout policy replaces its nodes at once.
func TestYourOwnFleet(t *testing.T) {
	name := filepath.Join(t.TempDir(), "shape.json")
	require.NoError(t, os.WriteFile(name, []byte(`{"runId": "r", "generation": 3, "groups": [{"groupId": "a", "count": 2}, {"groupId": "b", "count": 0}]}`), 0o600))
	out := play(t, "-plain", name)
	require.Regexp(t, `== scale up took .*, 4 machines`, out)
	require.NotContains(t, out, "bad image")
}

// -plan prints what an update would take down, and does not apply it.
func TestPlan(t *testing.T) {
	first, update, found := strings.Cut(play(t, "-plan", "-image", "v9"), "\n\n")
	require.True(t, found)
	require.Equal(t, play(t, "-plan"), first+"\n")
	require.Contains(t, first, "gpu-0        Insert   R0 insert: the desired slot has no node yet\n")
	require.Contains(t, update, "0 to insert, 6 to replace, 0 to delete; takes down 6 that are ready")
	require.Contains(t, update, "worker-3     replace  shape.image\n")
}

// An interrupted run reports the machines that are still billed.
func TestInterrupted(t *testing.T) {
	ctx, stop := context.WithCancel(t.Context())
	stop()
	var out bytes.Buffer
	err := run(ctx, nil, &out)
	require.ErrorContains(t, err, "converge: context canceled")
	require.ErrorContains(t, err, "the fleet has not converged to generation 1")
	require.Contains(t, out.String(), "machines bought")
	require.NotContains(t, out.String(), "scale up")
}

// A fleet that cannot converge ends the run after patience.
func TestOverdue(t *testing.T) {
	s := newTestStory(t, 1, &lines{io.Discard})
	s.provider.Script("worker-3", provisioning.CreateLease, fakebackend.Repeat(1000, fakebackend.OutOfCapacity())...)
	err := s.tell(t.Context())
	require.ErrorContains(t, err, "converge: not converged after 2h0m0s")
	require.ErrorContains(t, err, "5 machines are billed for 6 slots")
	require.False(t, s.chapters[1].begun)
}

// validate finds every kind of fault.
func TestValidate(t *testing.T) {
	settled := func() (*story, []provisioning.ManagedNode) {
		s := newTestStory(t, 1, &lines{io.Discard})
		s.play(context.Background(), s.chapters[0])
		var nodes []provisioning.ManagedNode
		for node := range s.controller.Driver().Snapshot().All() {
			nodes = append(nodes, node)
		}
		return s, nodes
	}
	buy := func(s *story, key provisioning.ExternalKey) {
		_, err := s.provider.CreateLease(context.Background(), provisioning.CreateLeaseRequest{Key: key})
		require.NoError(t, err)
	}
	for _, test := range []struct {
		why    string
		tamper func(s *story, nodes []provisioning.ManagedNode) (lost provisioning.LogicalNodeID)
		want   []string
	}{
		{"nothing", func(*story, []provisioning.ManagedNode) provisioning.LogicalNodeID { return "" }, nil},
		{"a machine is gone", func(s *story, _ []provisioning.ManagedNode) provisioning.LogicalNodeID {
			s.provider.Remove("worker-0")
			return ""
		}, []string{`worker-0 should have the machine`, "5 machines are billed for 6 slots", "7 machines were bought, 1 given back, 0 lost, and 5 are left"}},
		{"a machine too many", func(s *story, _ []provisioning.ManagedNode) provisioning.LogicalNodeID {
			buy(s, provisioning.ExternalKey{Run: "elsewhere", Node: "worker-9", Attempt: 1})
			return ""
		}, []string{"7 machines are billed for 6 slots"}},
		{"bought twice", func(s *story, nodes []provisioning.ManagedNode) provisioning.LogicalNodeID {
			key := provisioning.ExternalKey{Run: "quickstart-1", Node: "worker-0", Attempt: nodes[2].Attempt}
			s.provider.lost += s.provider.Remove("worker-0")
			buy(s, key)
			return ""
		}, []string{"worker-0 should have the machine", "of worker-0 bought 2 machines"}},
		{"replaced for nothing", func(_ *story, nodes []provisioning.ManagedNode) provisioning.LogicalNodeID {
			nodes[1].Attempt = 99
			return ""
		}, []string{"gpu-1 went from attempt 99 to"}},
		{"not replaced", func(_ *story, nodes []provisioning.ManagedNode) provisioning.LogicalNodeID {
			nodes[3].Record.Spec.Shape.Image = "older"
			return "worker-2"
		}, []string{"worker-1 went from attempt", "worker-2 went from attempt"}},
		{"another shape", func(s *story, _ []provisioning.ManagedNode) provisioning.LogicalNodeID {
			s.desired = *s.chapters[1].desired
			require.NoError(t, s.controller.UpdateDesired(context.Background(), s.desired))
			return ""
		}, []string{"the fleet has not converged to generation 2", "worker-4 is missing", "worker-5 is missing", "6 machines are billed for 8 slots"}},
		{"another image", func(s *story, _ []provisioning.ManagedNode) provisioning.LogicalNodeID {
			s.desired.Groups = append([]provisioning.NodeGroupSpec(nil), s.desired.Groups...)
			s.desired.Groups[0].Shape.Image = "other"
			return ""
		}, []string{"gpu-0 is built from another spec", "gpu-1 is built from another spec"}},
	} {
		s, nodes := settled()
		lost := test.tamper(s, nodes)
		err := s.validate(s.chapters[0], nodes, lost)
		if test.want == nil {
			require.NoError(t, err)
			continue
		}
		untrue := strings.Split(err.Error(), "\n")
		require.Len(t, untrue, len(test.want), "%s: %q", test.why, untrue)
		for i, want := range test.want {
			require.Contains(t, untrue[i], want, test.why)
		}
	}

	s, nodes := settled()
	require.ErrorContains(t, s.validate(&chapter{teardown: true}, nodes, ""), "still billed: [gpu-0 attempt")
}

// The journal does not change the run, and Replay repeats it. An existing file is kept.
func TestJournal(t *testing.T) {
	for seed := range 5 {
		name := filepath.Join(t.TempDir(), "fleet.jsonl")
		args := []string{"-plain", "-seed", fmt.Sprint(seed), "-journal", name}
		require.Equal(t, play(t, args[:3]...), play(t, args...))
		require.ErrorIs(t, run(t.Context(), args, io.Discard), os.ErrExist)
		journal, err := os.Open(name)
		require.NoError(t, err)
		defer journal.Close()
		report, err := provisioning.Replay(journal)
		require.NoError(t, err)
		require.NoError(t, report.Difference)
		require.Greater(t, report.Passes, 100)
		require.Zero(t, report.Driver.Snapshot().Len(), "no node is left after the teardown")
	}
}
