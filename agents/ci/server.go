// Package ci serves one CI server with several groups of machines, such as small, large and GPU runners. A [Router]
// surveys the server once for all groups, and assigns each waiting job to one group, so that only that group rents a
// machine for it:
//
//	router, err := ci.New(ci.Config{Server: server, Groups: []ci.Group{
//		{ID: "small", Labels: []string{"linux"}},
//		{ID: "large", Labels: []string{"linux", "large"}},
//	}})
//	small, err := agents.New(agents.Config{Group: "small", System: router.System("small"), Max: 20})
//	large, err := agents.New(agents.Config{Group: "large", System: router.System("large"), Max: 5})
//
// Here a job for "linux" rents a small machine. It rents a large one only if there are 20 small ones already, or if the
// provider is out of small ones. docs/ci.md is the manual.
package ci

import (
	"context"

	"github.com/swactor/provisioning/agents"
)

// Server is a CI server that gives a job to any agent that has all its labels. It follows the rules
// J1 to J4 of [agents.System], and returns the same errors. If one call is throttled, no group
// makes another until the time has passed.
//
// An agent runs one job at a time. A Server may also be an [agents.Describer], to say that its
// agents are single-use, and an [agents.LossReporter].
type Server interface {
	// Label takes a label as a user has typed it, without the blanks around it. It returns the form
	// that a [Survey] has, for example in lower case if the server ignores case. It makes no request.
	Label(typed string) (string, error)
	// Survey returns the agents and the queue. A router calls it once in each interval of its
	// scalers, and up to twice a second after [Router.Wake].
	Survey(ctx context.Context) (Survey, error)
	// Enroll is that of [agents.System], for an agent with the given labels. They are those of its
	// group as the user has typed them, without the blanks around them. Do not modify the slice.
	Enroll(ctx context.Context, name string, labels []string) (map[string]string, error)
	// Drain is that of [agents.System].
	Drain(ctx context.Context, name string) error
	// Remove is that of [agents.System].
	Remove(ctx context.Context, name string) error
}

// Survey is the agents and the queue of a [Server]. Nobody may modify it once it is returned.
type Survey struct {
	// Agents has the state of each agent, by its name.
	Agents map[string]agents.State
	// Labels has the labels of the agents, as far as the server names them. It may be nil. After a
	// group has got a new label, it shows which idle agents cannot take the jobs for that label.
	Labels map[string][]string
	// Waiting has the jobs that an agent could start now, whatever their labels are.
	Waiting []Job
	// Warning is a fault that leaves the rest of the survey true, such as one repository of ten whose
	// jobs cannot be read. It appears in the Stats().Err of each scaler, which goes on as usual.
	Warning error
}

// Job is a job that waits for an agent.
type Job struct {
	ID     string // names it in the log
	Labels []string
}
