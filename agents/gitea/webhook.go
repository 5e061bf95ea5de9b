// This file takes Gitea's webhooks.

package gitea

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/service"
)

// maxEvent is far above the size of an event about a job.
const maxEvent = 1 << 20

// Webhook returns a handler that calls wake, usually the method Wake of a ci.Router, when Gitea has
// queued a job. In Gitea, add a webhook of the type Gitea with this secret, the content type
// application/json and the event "Workflow Jobs".
//
// A request without the right signature gets 401. An event only starts a survey, so a lost or repeated
// event does no harm. The error wraps [provisioning.ErrInvalidConfig].
func Webhook(secret string, wake func()) (http.Handler, error) {
	if secret == "" || wake == nil {
		return nil, fmt.Errorf("%w: gitea: a webhook needs a secret and a function", provisioning.ErrInvalidConfig)
	}
	return webhook{secret, wake}, nil
}

type webhook struct {
	secret string
	wake   func()
}

func (h webhook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		http.Error(w, "post an event", http.StatusMethodNotAllowed)
		return
	}
	body, err := service.ReadUnverified(w, r, maxEvent)
	var event struct{ Action string }
	switch {
	case err != nil:
		http.Error(w, "the event is incomplete or above 1 MiB; send only the event Workflow Jobs", http.StatusBadRequest)
	case !h.hasSigned(body, r.Header.Get("X-Gitea-Signature")):
		http.Error(w, "wrong signature; check the secret, and that the content type is application/json", http.StatusUnauthorized)
	case json.Unmarshal(body, &event) != nil:
		http.Error(w, "the event is no JSON object", http.StatusBadRequest)
	default:
		if r.Header.Get("X-Gitea-Event") == "workflow_job" && event.Action == queued {
			h.wake()
		}
		w.WriteHeader(http.StatusNoContent)
	}
}

func (h webhook) hasSigned(body []byte, signature string) bool {
	mac := hmac.New(sha256.New, []byte(h.secret))
	mac.Write(body)
	sum, err := hex.DecodeString(signature)
	return err == nil && hmac.Equal(sum, mac.Sum(nil))
}
