package deploys

import (
	"context"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/internal/test/clusterworld"
	"github.com/swactor/provisioning/members"
)

var hangs = takes(1000 * time.Hour)

// database returns a quorum whose check needs a majority.
func (w *world) database(count int, command string) clusters.Group {
	w.define("quorate", func(_ context.Context, p *process) bool {
		_, serves := w.serving.Load(p.Key)
		return serves && w.up() > count/2 && !w.checksFail.Load()
	})
	g := group(count, command, clusterworld.Quorum)
	g.Members.Program.Health = []string{"quorate"}
	return g
}

// until returns a command that is stopped once an event has come.
func until(event context.Context, c command) command {
	return func(ctx context.Context, p *process) bool {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		defer context.AfterFunc(event, stop)()
		return c(ctx, p)
	}
}

// hangsAt returns a server that hangs on all machines once an event has come.
func (w *world) hangsAt(event context.Context) command {
	return func(ctx context.Context, p *process) bool { return until(event, w.warmsUp(0))(ctx, p) || hangs(ctx, p) }
}

// up counts the machines of "db" that serve.
func (w *world) up() (n int) {
	for key := range w.serving.Range {
		if strings.HasPrefix(string(key.(provisioning.ExternalKey).Node), "db-") {
			n++
		}
	}
	return n
}

// fewestUp lets time pass, and returns the lowest count of up.
func (w *world) fewestUp(d time.Duration) int {
	fewest := w.up()
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		fewest = min(fewest, w.up())
	}
	return fewest
}

func (w *world) controller() *provisioning.Controller {
	c, err := w.Get("c")
	require.NoError(w.T, err)
	return c.Controller
}

func (w *world) concerns() (text string) {
	for _, c := range members.Concerns(w.controller(), "db") {
		text += c.Text + "\n"
	}
	return text
}

func (w *world) requireCall(about string) {
	w.T.Helper()
	_, err := w.Await("c")
	require.ErrorIs(w.T, err, clusters.ErrNeedsPerson)
	require.ErrorContains(w.T, err, about)
}
