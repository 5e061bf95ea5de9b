// This file has the examples that docs/extend.md recommends for job systems, and tests them.

package agents_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/fakebackend"
)

func playShim(ctx context.Context, scaler *agents.Scaler, key provisioning.ExternalKey, startAgent func(variables string)) {
	handler := agents.Handler(func(*http.Request) (provisioning.ExternalKey, bool) { return key, true }, scaler)
	for form := "state=waiting"; ctx.Err() == nil; {
		request, answer := httptest.NewRequest("POST", "/agents", strings.NewReader(form)), httptest.NewRecorder()
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		handler.ServeHTTP(answer, request)
		if order, variables, _ := strings.Cut(answer.Body.String(), "\n"); strings.HasPrefix(order, "run ") {
			startAgent(variables) // lines such as: export AGENT_NAME='w-0-1-k5xq2mfd7x'
			form = "state=running"
		}
		select {
		case <-time.After(10 * time.Second):
		case <-ctx.Done():
		}
	}
}

// lengthOnly is a queue that knows only its length.
type lengthOnly struct{ waiting atomic.Int64 }

func (q *lengthOnly) Survey(context.Context) (agents.Survey, error) {
	return agents.Survey{Waiting: int(q.waiting.Load()), Unlisted: true}, nil
}
func (*lengthOnly) Enroll(context.Context, string) (map[string]string, error) { return nil, nil }
func (*lengthOnly) Drain(context.Context, string) error                       { return nil }
func (*lengthOnly) Remove(context.Context, string) error                      { return nil }

func TestTheManualPlaysTheShim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		provider, queue := fakebackend.New(fakebackend.Config{JoinAfter: time.Minute}), new(lengthOnly)
		go provider.Run(t.Context())
		queue.waiting.Store(1)
		scaler, err := agents.New(agents.Config{Group: "w", System: queue, Max: 3, IdleTime: time.Hour})
		require.NoError(t, err)
		controller, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Drainer{Backend: provider}, OnEvent: func(provisioning.Event) {},
			Shape: provisioning.ClusterShape{RunID: "r", Groups: []provisioning.NodeGroupSpec{{GroupID: "w", Boot: agents.Boot("worker")}}},
		}))
		require.NoError(t, err)
		go controller.Run(t.Context())
		time.Sleep(time.Minute)

		got := make(chan string, 1)
		go playShim(t.Context(), scaler, controller.Billed()[0].Key, func(variables string) {
			queue.waiting.Store(0)
			got <- variables
		})
		time.Sleep(20 * time.Minute)
		require.Len(t, got, 1)
		require.Contains(t, <-got, "export AGENT_NAME='w-0-1-")
		require.Equal(t, 1, scaler.Stats().Idle)
		_, err = controller.Close(t.Context())
		require.NoError(t, err)
	})
}

type batchJob struct {
	CPUs, GiB           int
	IsBlocked, WantsGPU bool
}

type batchNode struct {
	Name                    string
	Jobs, FreeCPUs, FreeGiB int
	IsDead, IsClosed        bool
}

func surveyOf(nodes []batchNode, queue []batchJob) agents.Survey {
	const places, gibPerPlace = 8, 4 // a machine has 8 CPUs, 32 GiB and no GPU
	survey := agents.Survey{Agents: map[string]agents.State{}, Free: map[string]int{}}
	smallest := places
	for _, job := range queue {
		needs := max(job.CPUs, (job.GiB+gibPerPlace-1)/gibPerPlace)
		if needs <= places && !job.WantsGPU && !job.IsBlocked { // a new machine could start it
			survey.Waiting, smallest = survey.Waiting+needs, min(smallest, needs)
		}
	}
	for _, node := range nodes {
		switch free := min(node.FreeCPUs, node.FreeGiB/gibPerPlace); {
		case node.IsDead, node.IsClosed && node.Jobs == 0:
			survey.Agents[node.Name] = agents.Offline
		case node.Jobs == 0:
			survey.Agents[node.Name] = agents.Idle
		default:
			survey.Agents[node.Name] = agents.Busy
			if !node.IsClosed && (survey.Waiting == 0 || free >= smallest) {
				survey.Free[node.Name] = free
			}
		}
	}
	return survey
}

func TestTheManualCountsPlaces(t *testing.T) {
	got := surveyOf([]batchNode{
		{Name: "dead", Jobs: 1, IsDead: true},
		{Name: "drains", Jobs: 1, FreeCPUs: 7, FreeGiB: 28, IsClosed: true},
		{Name: "empty", FreeCPUs: 8, FreeGiB: 32},
		{Name: "tight", Jobs: 2, FreeCPUs: 2, FreeGiB: 8},
		{Name: "roomy", Jobs: 1, FreeCPUs: 6, FreeGiB: 16},
	}, []batchJob{{CPUs: 1, GiB: 10}, {CPUs: 4, GiB: 1}, {CPUs: 9}, {CPUs: 1, WantsGPU: true}, {CPUs: 1, IsBlocked: true}})
	require.Equal(t, agents.Survey{Waiting: 7, Free: map[string]int{"roomy": 4}, Agents: map[string]agents.State{
		"dead": agents.Offline, "drains": agents.Busy, "empty": agents.Idle, "tight": agents.Busy, "roomy": agents.Busy}}, got)
}
