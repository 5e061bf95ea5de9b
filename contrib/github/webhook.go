// This file receives the events of the webhook.

package githubprovisioning

import (
	"encoding/json"
	"errors"
	"mime"
	"net/http"
	"net/url"
	"strings"

	"github.com/google/go-github/v94/github"

	"github.com/swactor/provisioning/service"
)

// maxEvent is far above the size of a workflow_job event. A poll finds the job of a larger one.
const maxEvent = 1 << 20

type webhook struct {
	scope  scope
	secret []byte
	hear   func(job)
}

// ServeHTTP explains each refusal in its answer, which GitHub shows under the webhook's "Recent Deliveries".
func (h webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if len(h.secret) == 0 { // anybody could sign
		http.Error(w, "the service has no webhook secret, so it takes no events", http.StatusForbidden)
		return
	}
	body, err := service.ReadUnverified(w, r, maxEvent)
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
	if json.Unmarshal(payloadOf(r, body), &event) != nil || event.GetWorkflowJob().GetID() == 0 || event.GetWorkflowJob().GetRunID() == 0 {
		http.Error(w, "expected a workflow_job event", http.StatusBadRequest)
		return
	}
	repo := event.GetRepo()
	if !h.scope.has(repo.GetOwner().GetLogin(), repo.GetName()) {
		http.Error(w, "ignored, because the service does not serve this repository", http.StatusOK)
		return
	}
	h.hear(jobOf(strings.ToLower(repo.GetName()), event.WorkflowJob))
}

// payloadOf returns the JSON of an event. A webhook can also be set to send it in a form.
func payloadOf(r *http.Request, body []byte) []byte {
	kind, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type")) // anything else is tried as JSON
	if kind == "application/x-www-form-urlencoded" {
		if form, err := url.ParseQuery(string(body)); err == nil && form.Has("payload") {
			return []byte(form.Get("payload"))
		}
	}
	return body
}
