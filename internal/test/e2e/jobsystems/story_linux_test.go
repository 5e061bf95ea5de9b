// This file has the story that both servers play.

package jobsystems

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
)

// server is a job system as its users see it. It does not use the packages under test.
type server interface {
	// submit queues a job that runs testdata/bin/job.
	submit(name string)
	// results has the server's record of each job that has ended: true if it has succeeded.
	results() map[string]bool
	registered() []string
}

// place is where a job runs.
type place struct {
	image, agent string
	agentPID     int
}

func placesOf(t *testing.T, job string) []place {
	text, err := os.ReadFile(path("began", job))
	if !os.IsNotExist(err) {
		require.NoError(t, err)
	}
	var places []place
	for line := range strings.Lines(string(text)) {
		var p place
		_, err := fmt.Sscan(line, &p.image, &p.agentPID, &p.agent)
		require.NoError(t, err)
		places = append(places, p)
	}
	return places
}

func awaitBegin(t *testing.T, jobs ...string) {
	t.Helper()
	await(t, fmt.Sprint(jobs, " run"), func() bool {
		return !slices.ContainsFunc(jobs, func(job string) bool { return placesOf(t, job) == nil })
	})
}

func awaitStarts(t *testing.T, job string, times int) {
	t.Helper()
	await(t, fmt.Sprint(job, " has begun ", times, " times"), func() bool { return len(placesOf(t, job)) >= times })
}

func finish(t *testing.T, jobs ...string) {
	for _, job := range jobs {
		require.NoError(t, os.WriteFile(path("finish", job), nil, 0o600))
	}
}

func awaitEnd(t *testing.T, srv server, jobs ...string) {
	t.Helper()
	await(t, fmt.Sprint(jobs, " have ended"), func() bool {
		results := srv.results()
		return !slices.ContainsFunc(jobs, func(job string) bool { _, ended := results[job]; return !ended })
	})
}

func awaitZero(t *testing.T, srv server, svc *service) {
	t.Helper()
	await(t, "no machine and no registration is left", func() bool { return svc.machines() == nil && len(srv.registered()) == 0 })
}

// playStory scales from zero. With jobs running, it kills an agent, rolls out an image and kills
// the service three times. Then it scales back to zero. The full form does that for three images.
func playStory(t *testing.T, srv server, g group) {
	svc := startService(t, g)
	want := map[string]bool{}
	submit := func(jobs ...string) {
		for _, job := range jobs {
			srv.submit(job)
			want[job] = true
		}
	}

	rollouts := 3
	if testing.Short() {
		rollouts = 1
	}
	for i := range rollouts {
		oldImage, newImage := fmt.Sprint("v", i), fmt.Sprint("v", i+1)
		short, long, victim, during, later := "short-"+oldImage, "long-"+oldImage, "victim-"+oldImage, "during-"+oldImage, "later-"+oldImage
		require.Empty(t, svc.machines())
		submit(short, long, victim)
		awaitBegin(t, short, long, victim)
		old, turns := svc.machines(), svc.turns()
		require.NoError(t, syscall.Kill(placesOf(t, victim)[0].agentPID, syscall.SIGKILL))
		want[victim] = false

		svc.restart(newImage)
		// This job may get either image. Its machine has the fallback while no canary is up, and races with the canary.
		submit(during)
		await(t, "a new machine is rented", func() bool {
			return slices.ContainsFunc(svc.machines(), func(machine string) bool { return !slices.Contains(old, machine) })
		})
		svc.restart(newImage) // during its boot
		awaitBegin(t, during)
		finish(t, during)
		await(t, "the canary is up, and no old machine could take a job", func() bool {
			return svc.turns() > turns && !slices.ContainsFunc(svc.machinesWith(oldImage), func(machine string) bool { return !slices.Contains(old, machine) })
		})
		submit(later)
		awaitBegin(t, later)
		assert.Equal(t, oldImage, placesOf(t, long)[0].image)
		assert.Equal(t, newImage, placesOf(t, later)[0].image)

		finish(t, short)
		awaitEnd(t, srv, short)
		svc.restart(newImage) // while the machine of that job leaves
		await(t, "its agent is deregistered", func() bool { return !slices.Contains(srv.registered(), placesOf(t, short)[0].agent) })
		finish(t, long, later)
		awaitEnd(t, srv, long, during, later, victim)
		finish(t, victim) // its process may have outlived the agent, and a probe would keep its machine
		awaitZero(t, srv, svc)
	}

	assert.Equal(t, want, srv.results())
	for job := range want {
		assert.Len(t, placesOf(t, job), 1, "starts of the job %s", job)
	}
	assert.NotContains(t, svc.log(), provisioning.EventRolloutHalted.String())
}
