// This file upgrades examples/dbaas while it runs a real etcd and a backup of that.

package compat

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/swactor/provisioning/members"
)

// dbaasLab serves the customers on the address of the page.
type dbaasLab struct {
	*lab
	etcdctl string
}

// newDBaaSLab wraps the real programs, so that they note their starts and a snapshot waits for the test.
func newDBaaSLab(t *testing.T) dbaasLab {
	find := func(program string) string {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err, "- install Debian's packages etcd-server and etcd-client")
		}
		return path
	}
	d := dbaasLab{newLab(t, ""), find("etcdctl")}
	d.install(map[string]string{
		"etcd": `echo etcd >>"$LAB/starts/$SWACTOR_NODE"
exec '` + find("etcd") + `' "$@"`,
		"etcdctl": `case "$*" in *"snapshot save"*)
	echo snapshot >>"$LAB/starts/$SWACTOR_NODE"
	until [ -e "$LAB/finish/$SWACTOR_NODE" ]; do sleep 1; done
esac
exec '` + d.etcdctl + `' "$@"`,
	})
	return d
}

func (d dbaasLab) serve(program string) {
	d.launch(d.command(context.Background(), program, "-state", d.state, "-listen", d.page, "-home", d.home))
	d.await("the service listens", func() bool {
		connection, err := net.Dial("tcp", d.page)
		return err == nil && connection.Close() == nil
	})
}

type databaseSummary struct {
	Endpoints []string
	Backup    members.Result
}

func (d dbaasLab) request(method, path, body string) (summary databaseSummary) {
	d.t.Helper()
	status, text := d.send(&http.Transport{}, method, "http://"+d.page+"/databases/"+path, body, http.Header{})
	if status != http.StatusOK {
		d.t.Fatalf("%s %s: status %d: %s", method, path, status, text)
	}
	must(d.t, json.Unmarshal([]byte(text), &summary))
	return summary
}

// query tries again after a failure, because etcd may be electing a leader on a busy computer.
func (d dbaasLab) query(endpoint string, args ...string) (text string) {
	d.await(fmt.Sprint("etcd answers ", args), func() bool {
		out, err := d.command(d.t.Context(), d.etcdctl, append([]string{"--endpoints", endpoint}, args...)...).Output()
		text = string(out)
		return err == nil
	})
	return text
}

func (d dbaasLab) machinesOf(group string) []string {
	dirs, err := filepath.Glob(d.state + "/machines/*-" + group + "-*")
	must(d.t, err)
	return dirs
}

func TestDBaaS(t *testing.T) {
	d := newDBaaSLab(t)
	d.serve(*oldExample)
	founders := d.request("PUT", "acme?wait", `{"size": 3, "quotaMB": 64}`).Endpoints
	machines := d.machinesOf("etcd")
	d.assert(len(founders) == 3 && len(machines) == 3, "the database has three members")
	d.query(founders[0], "put", "key-before", "written")
	d.request("PUT", "acme/backups/monday", "")
	d.awaitStart("backup-0", 1)

	d.stop(syscall.SIGKILL)
	d.serve(*newExample)
	d.query(founders[1], "put", "key-after", "written")
	d.end(0, "backup-0")
	upgraded := d.request("GET", "acme?wait", "")
	snapshot := string(read(t, upgraded.Backup.Outputs+"/0/snapshot.db"))
	d.assert(strings.Contains(snapshot, "key-before") && strings.Contains(snapshot, "key-after"), "the release's job has delivered its snapshot")
	same(t, "the outputs after a repeated request", upgraded.Backup.Outputs, d.request("PUT", "acme/backups/monday?wait", "").Backup.Outputs)
	d.expectHistory("backup-0", "snapshot")
	d.assert(d.request("PUT", "acme/backups/tuesday?wait", "").Backup.Done == 1, "the next backup succeeds")
	d.expectHistory("backup-0", "snapshot", "snapshot")

	d.assert(slices.Equal(founders, upgraded.Endpoints) && slices.Equal(machines, d.machinesOf("etcd")), "the members keep their machines")
	for i, endpoint := range founders {
		d.expectHistory(fmt.Sprint("etcd-", i), "etcd")
		d.assert(strings.Count(d.query(endpoint, "get", "--prefix", "key"), "written") == 2, endpoint+" has both keys")
	}
	d.request("DELETE", "acme", "")
	d.await("the machines are given back", func() bool { return len(d.machinesOf("*")) == 0 })
}
