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

// callAsRunner reports whether the call has succeeded.
func callAsRunner(method string, in, out any) bool {
	err := request("POST", os.Getenv("GITEA_INSTANCE_URL")+"/api/actions/runner.v1.RunnerService/"+method,
		http.Header{"X-Runner-Uuid": {os.Getenv("GITEA_RUNNER_UUID")}, "X-Runner-Token": {os.Getenv("GITEA_RUNNER_TOKEN")}}, in, out)
	if err != nil {
		log.Print(err)
	}
	return err == nil
}

// runOneJob is an ephemeral runner. It takes one job, and finishes it even after SIGTERM. It does
// not read the workflow: the job is testdata/bin/job with the input "name".
func runOneJob() error {
	asked, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	var fetched struct {
		Task struct {
			ID      string
			Context struct {
				Event struct{ Inputs struct{ Name string } }
			}
		}
	}
	for !callAsRunner("FetchTask", object{}, &fetched) || fetched.Task.ID == "" {
		if time.Sleep(time.Second); asked.Err() != nil {
			return nil
		}
	}
	report := func(result string) bool {
		return callAsRunner("UpdateTask", object{"state": object{"id": fetched.Task.ID, "result": result}}, nil)
	}
	ended := make(chan error)
	go func() { ended <- exec.Command("job", fetched.Task.Context.Event.Inputs.Name).Run() }()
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
					return nil
				}
				time.Sleep(time.Second)
			}
			return fmt.Errorf("the server has refused %s", result)
		}
	}
}
