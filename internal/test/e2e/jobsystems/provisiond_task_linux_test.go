// This file tests a task of provisiond whose store is in PostgreSQL.

package jobsystems

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/internal/test/verify"
)

// Each host has its own results.json, so that of the first host is out of date after the second has run the task again.
func TestProvisiondFinishesATaskAfterATakeover(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes most of a minute")
	}
	withBinary(t, func(t *testing.T) {
		write(t, "database", startPostgres(t))
		write(t, "starts", "")
		startProxy(t, host+":8443", "127.0.0.1:8001", "127.0.0.1:8002")
		script := fmt.Sprintf("cd %s; echo >>starts; until [ -s status ]; do sleep 0.2; done; exit $(cat status)", path())
		newProcess := func(name, number string) *daemon {
			d := &daemon{t: t, name: name}
			d.write("run: farm", `home: {url: "https://`+host+`:8443", listen: "127.0.0.1:800`+number+`", interval: 3s}`,
				`page: {listen: "127.0.0.1:900`+number+`"}`, "store: {postgresFile: database}", providersKey,
				fmt.Sprintf("groups: {train: {count: 1, shape: {image: v0}, task: {maxRestarts: 0, maxDuration: 1h}, command: [sh, -c, %q]}}", script))
			return d
		}
		exits := func(status int, p *process) { require.Equal(t, status, p.wait(), p.output()) }
		starts := func() int { return strings.Count(read(t, "starts"), "\n") }
		first, second := newProcess("first", "1"), newProcess("second", "2")

		leader := first.start("run", "-until-done")
		await(t, "the command has started", func() bool { return starts() > 0 })
		require.NoError(t, os.Mkdir(path("second.state"), 0o700))
		run(t, "cp", "-p", path("first.state/identity.pem"), path("second.state"))
		standby := second.start("run", "-until-done")
		standby.awaitOutput("standing by")
		leader.kill()
		write(t, "status", "7")
		exits(7, standby)
		assert.Empty(t, billed(t, ""))
		exits(7, first.start("run", "-until-done"))
		verify.Exactly(t, "starts of a task whose service was taken over", starts(), 1)

		write(t, "status", "0")
		exits(0, second.start("run", "-until-done", "-retry"))
		assert.Contains(t, read(t, "first.state/results.json"), `"status": 7`)
		exits(0, first.start("wait"))
		exits(0, first.start("run", "-until-done"))
		assert.Equal(t, 2, starts())
		assert.Empty(t, billed(t, ""))
	})
}
