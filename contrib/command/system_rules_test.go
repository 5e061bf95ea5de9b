//go:build unix

package commandprovisioning_test

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/agentstest"
	commandprovisioning "github.com/swactor/provisioning/contrib/command"
)

// jobsDir is the directory of testdata/jobs.sh. It plays the agents, which take the jobs before each survey.
type jobsDir struct {
	agents.System
	t   *testing.T
	dir string

	mu      sync.Mutex
	running map[string]bool // by the name of the agent
	exited  chan struct{}   // of the agent that has got SIGTERM, until its job ends
}

func (d *jobsDir) glob(pattern string) []string {
	files, err := filepath.Glob(filepath.Join(d.dir, pattern))
	require.NoError(d.t, err)
	return files
}

func (d *jobsDir) Survey(ctx context.Context) (agents.Survey, error) {
	d.mu.Lock()
	for _, open := range d.glob("agents/*/open") {
		name := filepath.Base(filepath.Dir(open))
		if queue := d.glob("queue/*"); queue != nil && d.running[name] && d.glob("agents/"+name+"/open/*") == nil {
			require.NoError(d.t, os.Rename(queue[0], filepath.Join(open, filepath.Base(queue[0]))))
		}
	}
	d.mu.Unlock()
	return d.System.Survey(ctx)
}

func (d *jobsDir) setRunning(name string, runs bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.running[name] = runs
}

// terminate plays an agent that takes no further job, and exits with its present one.
func (d *jobsDir) terminate(_ context.Context, name string) (<-chan struct{}, error) {
	d.setRunning(name, false)
	d.exited = make(chan struct{})
	return d.exited, nil
}

func (d *jobsDir) submit(context.Context) (finish func(), err error) {
	job := rand.Text()
	return func() {
		for _, file := range append(d.glob("queue/"+job), d.glob("agents/*/*/"+job)...) {
			assert.NoError(d.t, os.Remove(file))
		}
		if d.exited != nil && d.glob("agents/*/*/*") == nil {
			close(d.exited)
			d.exited = nil
		}
	}, os.WriteFile(filepath.Join(d.dir, "queue", job), nil, 0o600)
}

func TestSystemFollowsTheRules(t *testing.T) {
	script, err := filepath.Abs("testdata/jobs.sh")
	require.NoError(t, err)
	does := func(verb string) []string { return []string{script, verb} }
	for name, config := range map[string]commandprovisioning.SystemConfig{
		"a length":     {Survey: does("length")},
		"a list":       {Survey: does("survey"), Remove: does("remove")},
		"all commands": {Survey: does("survey"), Enroll: does("enroll"), Drain: does("drain"), Remove: does("remove")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			config.Dir = t.TempDir()
			require.NoError(t, os.Mkdir(filepath.Join(config.Dir, "queue"), 0o700))
			require.NoError(t, os.Mkdir(filepath.Join(config.Dir, "agents"), 0o700))
			d := &jobsDir{System: openSystem(t, config), t: t, dir: config.Dir, running: make(map[string]bool)}
			require.NoError(t, agentstest.Check(t.Context(), agentstest.Subject{System: d, Submit: d.submit, Terminate: d.terminate,
				Timeout: 10 * time.Second, // a slow computer needs no more, because each change shows in the next survey
				Start: func(_ context.Context, name string, variables map[string]string) (func(), error) {
					if config.Enroll != nil {
						assert.Equal(t, "agents/"+name, variables["REGISTRATION"])
					}
					d.setRunning(name, true)
					return func() { d.setRunning(name, false) }, os.MkdirAll(filepath.Join(d.dir, "agents", name, "open"), 0o700)
				}}))
		})
	}
}
