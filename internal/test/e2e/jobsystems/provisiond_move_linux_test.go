// This file has the stories in which the store of provisiond moves, and in which a standby has missed a reload.

package jobsystems

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const databaseKey = "store: {postgresFile: database}"

func TestProvisiondMovesItsStoreToPostgreSQLAndBack(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		cluster := newBooks(startSlurmForFile(t))
		write(t, "database", startPostgres(t))
		d := &daemon{t: t, name: "farm"}
		use := func(store string) {
			d.write("run: farm", homeKey, store, providersKey, "systems:", slurmSystem, "groups:", cpuGroup("v0"))
		}
		refusal := func(args ...string) string {
			p := d.start(args...)
			require.Equal(t, 1, p.wait(), p.output())
			return p.output()
		}
		use("")
		d.run()
		cluster.submit("first")
		awaitBegin(t, "first")
		jobs := []string{"first"}
		// Each store has to know the machines of the last one, and to rent another.
		goOn := func(job string) {
			machines := billed(t, "")
			d.run()
			for _, running := range jobs {
				d.awaitStatus(placesOf(t, running)[0].agent + " .*busy")
			}
			if job != "" {
				cluster.submit(job)
				awaitBegin(t, job)
				jobs = append(jobs, job)
			}
			assert.NotContains(t, d.status(), "paused")
			assert.Subset(t, billed(t, ""), machines)
		}

		d.service.kill()
		use(databaseKey)
		goOn("second")
		assert.NoFileExists(t, path("farm.state/store.db"))
		assert.Contains(t, d.do("backup", path("running")), "2 machines are billed")
		d.service.kill()
		assert.Contains(t, refusal("status"), "2 machines are billed")

		use("")
		assert.Contains(t, refusal("run"), "the store has moved into a database")
		use(databaseKey)
		d.do("backup", path("back"))
		require.NoError(t, os.Rename(path("back/store.db"), path("farm.state/store.db")))
		use("")
		goOn("")
		d.do("reload")
		d.service.kill()

		use(databaseKey)
		_, advice, _ := strings.Cut(refusal("run"), "has an older state of this run")
		require.Contains(t, advice, `"DELETE`)
		run(t, "psql", read(t, "database"), "-c", strings.Split(advice, `"`)[1])
		goOn("")

		finish(t, jobs...)
		d.tearDown(func(*process) {})
		assert.Empty(t, billed(t, ""))
		cluster.audit(t)
	})
}

func TestProvisiondStandbyKeepsAReloadThatItHasMissed(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		write(t, "database", startPostgres(t))
		startProxy(t, host+":8443", "127.0.0.1:8001", "127.0.0.1:8002")
		leader, standby := &daemon{t: t, name: "leader"}, &daemon{t: t, name: "standby"}
		describe := func(d *daemon, number, count string) {
			d.write("run: farm", `home: {url: "https://`+host+`:8443", listen: "127.0.0.1:800`+number+`", interval: 3s}`,
				`page: {listen: "127.0.0.1:900`+number+`"}`, databaseKey, providersKey, `groups: {worker: {command: [sleep, "600"], count: `+count+`}}`)
		}
		describe(leader, "1", "0")
		describe(standby, "2", "0")
		leader.run()
		leader.do("reload") // it returns once the file is stored
		require.NoError(t, os.Mkdir(path("standby.state"), 0o700))
		run(t, "cp", "-p", path("leader.state/identity.pem"), path("standby.state"))
		standby.service = standby.start("run")
		standby.service.awaitOutput("standing by")
		describe(leader, "1", "1")
		leader.do("reload")
		leader.awaitStatus("  ready")
		machine := billed(t, "")
		standby.service.awaitOutput("would keep the leader's file")

		leader.service.kill()
		standby.awaitStatus(`(?s)standby.yaml is older.*  ready`)
		assert.Equal(t, machine, billed(t, ""))
		refused := leader.start("teardown", "-force", "-yes")
		assert.Equal(t, 1, refused.wait())
		assert.Contains(t, refused.output(), "another process has the store")
		standby.service.kill()
		forced := leader.start("teardown", "-force", "-yes")
		forced.awaitOutput("lists no machine")
		assert.Empty(t, billed(t, ""))
		require.Zero(t, forced.wait(), forced.output())
		assert.NotContains(t, forced.output(), "may rent again")
	})
}
