// This file receives the webhook of the organization.

package main

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/google/go-github/v93/github"
)

// maxEvent is far above the size of a workflow_job event. A poll finds the job of a larger one.
const maxEvent = 1 << 20

type webhook struct {
	scope  scope
	secret []byte // never empty, or anybody could sign
	queue  *queue
}

func (h webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxEvent))
	if _, tooLarge := errors.AsType[*http.MaxBytesError](err); tooLarge {
		http.Error(w, "an event has at most 1 MiB", http.StatusRequestEntityTooLarge)
		return
	}
	if err != nil || github.ValidateSignature(r.Header.Get(github.SHA256SignatureHeader), body, h.secret) != nil {
		http.Error(w, "wrong signature", http.StatusUnauthorized)
		return
	}
	if github.WebHookType(r) != "workflow_job" {
		return // such as the ping of a new webhook
	}
	var event github.WorkflowJobEvent
	if json.Unmarshal(body, &event) != nil || event.WorkflowJob == nil {
		http.Error(w, "expected a workflow_job event with the content type application/json", http.StatusBadRequest)
		return
	}
	repo := event.GetRepo()
	if strings.EqualFold(repo.GetOwner().GetLogin(), h.scope.org) && containsFold(h.scope.repos, repo.GetName()) {
		h.queue.hear(repo.GetName(), event.WorkflowJob)
	}
}
