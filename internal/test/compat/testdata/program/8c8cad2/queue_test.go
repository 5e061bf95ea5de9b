// This file upgrades examples/runners while it cancels a job and others wait in its queue.

package compat

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
)

// stubbornJob notes its start and its SIGTERM. After that it ends with 0 once the file "go" exists.
const stubbornJob = `cd '%s'; trap 'echo >>term-%[2]s' TERM; echo >>start-%[2]s; until [ -e go ] && [ -e term-%[2]s ]; do sleep 0.1; done; exit 0`

func TestQueue(t *testing.T) {
	dir, err := os.Getwd()
	must(t, errors.Join(err, os.WriteFile("runners.json", []byte(runnersConfig), 0o600)))
	t.Cleanup(func() { // this ends the machines, which may write new files until then
		await(t, "the machines are removed", func() bool { return os.RemoveAll("fleet.db.machines") == nil })
	})
	const jobs = "/groups/batch/jobs/"
	has := func(file string) func() bool { return func() bool { return readIfExists(t, file) != "" } }
	arrivals := []string{"c", "a", "d", "b"} // not in the order of their names

	old := startRunners(t, *oldExample, "127.0.0.1:0")
	old.submit("stopping", fmt.Sprintf(stubbornJob, dir, "stopping"))
	await(t, "the job starts", has("start-stopping"))
	for _, job := range append(arrivals, "dropped") {
		old.submit(job, fmt.Sprintf("echo %s >>'%s/order'", job, dir))
		await(t, "job "+job+" is stored", func() bool {
			code, _, _ := old.try("GET", jobs+job, "", asUser)
			return code == http.StatusOK
		})
	}
	dropped := old.call("DELETE", jobs+"dropped", "", http.StatusOK)
	old.queueRoutes().save(t)
	go old.send("DELETE", jobs+"stopping", "", asUser) // the kill cuts it off
	await(t, "the job gets SIGTERM", has("term-stopping"))
	old.kill()
	must(t, os.WriteFile("go", nil, 0o600))

	// The job exits with 0, so only the store says that it was canceled.
	next := startRunners(t, *newExample, old.address)
	next.awaitJob("dropped", dropped)
	next.awaitJob("stopping", `{"state": "canceled"}`)
	await(t, "the queue is done", func() bool { return len(strings.Fields(readIfExists(t, "order"))) >= len(arrivals) })
	same(t, "the order of the jobs", strings.Join(arrivals, "\n")+"\n", readIfExists(t, "order"))

	// The agent of the release has to understand the order to stop a job.
	next.submit("later", fmt.Sprintf(stubbornJob, dir, "later"))
	await(t, "the next job starts", has("start-later"))
	next.submit("a2", "true")
	await(t, "another job waits", func() bool {
		_, _, text := next.try("GET", jobs+"a2", "", asUser)
		return strings.Contains(text, `"reason"`)
	})
	next.queueRoutes().keepSaved(t)
	next.call("DELETE", jobs+"later", "", http.StatusOK)
	next.awaitJob("later", `{"state": "canceled", "exit": 0}`)
	next.kill()
}

// queueRoutes calls the routes of the queue while one job runs, one waits, and "dropped" is canceled.
func (r *runners) queueRoutes() facts {
	f := facts{}
	for _, call := range []struct{ method, path, authorization string }{
		{"GET", "/groups/batch/jobs", asUser}, {"GET", "/groups/none/jobs", asUser}, {"GET", "/groups/batch/jobs", ""},
		{"DELETE", "/groups/batch/jobs/dropped", asUser}, {"DELETE", "/groups/batch/jobs/none", asUser}, {"DELETE", "/groups/batch/jobs/dropped", ""},
		{"GET", "/fleet/healthz", ""},
	} {
		code, kind, text := r.try(call.method, call.path, "", call.authorization)
		f.addAnswer(r.t, fmt.Sprintf("%s %s %q %d ", call.method, call.path, call.authorization, code), kind, []byte(text))
	}
	return f
}
