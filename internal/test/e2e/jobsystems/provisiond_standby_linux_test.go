// This file has the story of two processes of provisiond on PostgreSQL.

package jobsystems

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// startPostgres returns the URL of a new database.
func startPostgres(t *testing.T) string {
	asNobody := func(program string, args ...string) []string { // the server refuses root
		if debian := must(filepath.Glob("/usr/lib/postgresql/*/bin/" + program)); debian != nil {
			program = debian[0]
		}
		return slices.Concat([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "env", "-C", "/", program}, args)
	}
	run(t, "install", "-d", "-o", "65534", path("postgres"))
	run(t, asNobody("initdb", "-D", path("postgres"), "--username=postgres", "--auth=trust", "--no-locale", "--no-sync")...)
	// The server is killed with the test, and its shared memory must not stay behind.
	run(t, "mount", "-t", "tmpfs", "none", "/dev/shm")
	start(t, "postgres", nil, append([]string{"unshare", "--ipc"}, asNobody("postgres", "-D", path("postgres"), "-h", "127.0.0.1", "-k", "", "-F")...)...)
	ready := asNobody("pg_isready", "-U", "postgres", "-h", "127.0.0.1")
	await(t, "PostgreSQL answers", func() bool { return exec.Command(ready[0], ready[1:]...).Run() == nil })
	return "postgres://postgres@127.0.0.1/postgres?sslmode=disable"
}

// startProxy passes each connection on to the first of the targets that accepts it.
func startProxy(t *testing.T, address string, targets ...string) {
	listener := must(net.Listen("tcp", address))
	t.Cleanup(func() { listener.Close() })
	pass := func(client net.Conn) {
		defer client.Close()
		for _, target := range targets {
			if server, err := net.Dial("tcp", target); err == nil {
				go func() {
					defer server.Close()
					io.Copy(server, client) // an error ends the connection, as it should
				}()
				io.Copy(client, server)
				return
			}
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go pass(client)
		}
	}()
}

func TestProvisiondStandbyTakesOver(t *testing.T) {
	withBinary(t, func(t *testing.T) {
		cluster := newBooks(startSlurmForFile(t))
		write(t, "database", startPostgres(t))
		startProxy(t, host+":8443", "127.0.0.1:8001", "127.0.0.1:8002")
		newProcess := func(name, number string) *daemon {
			d := &daemon{t: t, name: name}
			d.write("run: farm", `home: {url: "https://`+host+`:8443", listen: "127.0.0.1:800`+number+`", interval: 3s}`,
				`page: {listen: "127.0.0.1:900`+number+`"}`, "store: {postgresFile: database}", providersKey, "systems:", slurmSystem, "groups:", cpuGroup("v0"))
			return d
		}
		leader, standby := newProcess("leader", "1"), newProcess("standby", "2")

		leader.run()
		cluster.submit("long")
		awaitBegin(t, "long")
		machine := billed(t, "")
		require.NoError(t, os.Mkdir(path("standby.state"), 0o700))
		run(t, "cp", "-p", path("leader.state/identity.pem"), path("standby.state"))
		standby.service = standby.start("run")
		standby.service.awaitOutput("standing by")
		refused := standby.start("teardown", "-yes")
		assert.Equal(t, 1, refused.wait())
		assert.Contains(t, refused.output(), "stands by")

		leader.service.kill()
		cluster.submit("after")
		awaitBegin(t, "after")
		// Each run has its own rows, so the database alone would let a renamed run rent a second fleet.
		write(t, "leader.yaml", strings.Replace(string(must(os.ReadFile(path("leader.yaml")))), "run: farm", "run: ranch", 1))
		renamed := leader.start("run")
		assert.Equal(t, 1, renamed.wait())
		assert.Contains(t, renamed.output(), "tear that run down first")
		standby.awaitStatus(placesOf(t, "long")[0].agent + " +busy")
		assert.Subset(t, billed(t, ""), machine)

		finish(t, "long", "after")
		standby.tearDown(func(*process) {})
		assert.Empty(t, billed(t, ""))
		cluster.audit(t)
	})
}
