package githubprovisioning

import (
	"bytes"
	"net/http"
	"net/url"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheWebhookTakesOnlySignedEventsOfItsRepositories(t *testing.T) {
	event := (&fakeJob{id: 1, run: 1, repo: "APP", status: queued, labels: []string{"big"}}).event()
	signed := func(body []byte) *http.Request { return delivery("workflow_job", body, testSecret) }
	unsigned, changed := signed(event), signed(bytes.ReplaceAll(event, []byte(`"id":1`), []byte(`"id":2`)))
	changed.Header = unsigned.Header.Clone()
	unsigned.Header.Del("X-Hub-Signature-256")
	form := signed([]byte(url.Values{"payload": {string(event)}}.Encode()))
	form.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	padded := func(size int) []byte { return append(bytes.Repeat([]byte(" "), size-len(event)), event...) }
	for name, c := range map[string]struct {
		request    *http.Request
		code, jobs int
	}{
		"signed":               {signed(event), 200, 1},
		"in a form":            {form, 200, 1},
		"at the limit":         {signed(padded(maxEvent)), 200, 1},
		"too large":            {signed(padded(maxEvent + 1)), 413, 0},
		"unsigned":             {unsigned, 401, 0},
		"changed":              {changed, 401, 0},
		"another secret":       {delivery("workflow_job", event, "other"), 401, 0},
		"a ping":               {delivery("ping", event, testSecret), 200, 0},
		"no JSON":              {signed([]byte("payload=%7B%7D")), 400, 0},
		"no job":               {signed([]byte("{}")), 400, 0},
		"another repository":   {signed(bytes.ReplaceAll(event, []byte("APP"), []byte("site"))), 200, 0},
		"another organization": {signed(bytes.ReplaceAll(event, []byte("Acme"), []byte("other"))), 200, 0},
	} {
		server := newGitHub(t).connect()
		assert.Equal(t, c.code, deliver(server, c.request), name)
		assert.Len(t, server.actions.queue.jobs(), c.jobs, name)
	}

	server := newGitHub(t).connect(func(c *Config) { c.WebhookSecret = "" })
	assert.Equal(t, 403, deliver(server, delivery("workflow_job", event, "")))
	assert.Empty(t, server.actions.queue.jobs())
}

func TestALateEventDoesNotQueueAJobAgain(t *testing.T) {
	server := newGitHub(t).connect()
	for _, step := range []struct {
		status  status
		waiting int
		working bool
	}{{waiting, 0, false}, {queued, 1, false}, {inProgress, 0, true}, {queued, 0, true}, {completed, 0, false}, {inProgress, 0, false}, {queued, 0, false}} {
		j := fakeJob{id: 1, run: 1, repo: "app", runner: "a", status: step.status, labels: []string{"big"}}
		require.Equal(t, 200, announce(server, j.event()))
		assert.Len(t, surveyOf(t, server).Waiting, step.waiting, step.status)
		assert.Equal(t, step.working, server.actions.queue.isWorking("a"), step.status)
	}
}
