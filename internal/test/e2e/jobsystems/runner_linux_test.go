// This file stands in for Gitea's runner, which neither Debian nor conda-forge has.

package jobsystems

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

func request(method, url string, header http.Header, in, out any) error {
	req := must(http.NewRequest(method, url, bytes.NewReader(must(json.Marshal(in)))))
	req.Header = header
	req.Header.Set("Content-Type", "application/json")
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	switch {
	case err != nil || answer.StatusCode >= 300:
		return fmt.Errorf("%s %s: %s: %s (%v)", method, url, answer.Status, body, err)
	case out == nil:
		return nil
	}
	return json.Unmarshal(body, out)
}

// registration is the runner's file .runner.
type registration struct {
	Address, UUID, Token string
	Labels               []string
}

// declareFromFile starts as the real runner does, which tells the server the names of its labels.
func declareFromFile() (r registration) {
	if err := json.Unmarshal(must(os.ReadFile(".runner")), &r); err != nil {
		log.Fatal(err)
	}
	var names []string
	for _, label := range r.Labels {
		names = append(names, label[:strings.Index(label, ":")])
	}
	if !r.call("Declare", object{"version": "stand-in", "labels": names}, nil) {
		os.Exit(1)
	}
	return r
}

// call reports whether the call has succeeded.
func (r registration) call(method string, in, out any) bool {
	err := request("POST", r.Address+"/api/actions/runner.v1.RunnerService/"+method,
		http.Header{"X-Runner-Uuid": {r.UUID}, "X-Runner-Token": {r.Token}}, in, out)
	if err != nil {
		log.Print(err)
	}
	return err == nil
}

// runOneJob is an ephemeral runner. It takes one job, and finishes it even after SIGTERM. It does
// not read the workflow: the job is testdata/bin/job with the input "name", or with the message of a push.
//
// When a job is canceled, Gitea deletes its runner. The real one then goes on running, and so does this one.
func runOneJob(r registration) {
	asked, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var fetched struct {
		Task struct {
			ID      string
			Context struct {
				Event struct {
					Inputs struct{ Name string }
					Push   struct{ Message string } `json:"head_commit"`
				}
			}
		}
	}
	for !r.call("FetchTask", object{}, &fetched) || fetched.Task.ID == "" {
		if time.Sleep(time.Second); asked.Err() != nil {
			return
		}
	}
	report := func(result string) bool {
		return r.call("UpdateTask", object{"state": object{"id": fetched.Task.ID, "result": result}}, nil)
	}
	ended := make(chan error)
	event := fetched.Task.Context.Event
	go func() { ended <- exec.Command("job", event.Inputs.Name+strings.TrimSpace(event.Push.Message)).Run() }()
	for {
		select {
		case <-time.After(2 * time.Second):
			report("RESULT_UNSPECIFIED")
		case err := <-ended:
			result := "RESULT_SUCCESS"
			if err != nil {
				result = "RESULT_FAILURE"
			}
			for range 5 {
				if report(result) {
					return
				}
				time.Sleep(time.Second)
			}
			log.Print("the server has refused ", result)
			must(os.Create(path("lingers"))).Close()
			<-asked.Done()
			return
		}
	}
}
