package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
)

func TestRefusedOutputsAreGivenUp(t *testing.T) {
	t.Parallel()
	const maxDuration, maxOutputs = 10 * time.Minute, 20 << 10
	writeTooMuch := func(_ context.Context, p *memberstest.Process) int {
		if p.WriteFile(p.Env["SWACTOR_OUTPUTS"]+"/snapshot.db", make([]byte, 2*maxOutputs)) != nil {
			return 1
		}
		return 0
	}
	backUp := func(t *testing.T, s *simulation, id string) {
		var g clusters.Group
		g.Machines.Count = 1
		g.Members.Program = &members.Program{Commands: members.Commands{Command: script("backup")}}
		g.Members.Task = &members.Task{Version: id, MaxRestarts: 2, MaxDuration: maxDuration, Outputs: s.BackupDir, MaxOutputs: maxOutputs}
		require.NoError(t, s.Apply(t.Context(), "acme", clusters.Spec{Groups: clusters.Groups{"backup": g}}))
	}
	for name, story := range map[string]struct {
		meanwhile func(*testing.T, *simulation)
		want      error
	}{
		"the service restarts":    {func(_ *testing.T, s *simulation) { s.restart() }, nil},
		"the customer asks again": {func(t *testing.T, s *simulation) { backUp(t, s, "second") }, nil},
		"the customer leaves":     {func(t *testing.T, s *simulation) { require.NoError(t, s.Delete(t.Context(), "acme")) }, clusters.ErrNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true})
				s := simulate(t, t.TempDir(), cloud, writeTooMuch)
				backUp(t, s, "first")
				time.Sleep(maxDuration + deliveryTimeout/2)
				_, err := s.Wait(t.Context(), "acme")
				require.ErrorIs(t, err, clusters.ErrNeedsPerson)
				require.Equal(t, 1, cloud.LiveTotal(), "a person still has time to save the outputs")

				story.meanwhile(t, s)
				time.Sleep(deliveryTimeout/2 + 5*time.Minute)
				require.Zero(t, cloud.LiveTotal())
				c, err := s.Wait(t.Context(), "acme")
				if require.ErrorIs(t, err, story.want); err == nil {
					require.Equal(t, 124, summarize(c).Backup.Status, "the job has run out of time")
				}
			})
		})
	}
}
