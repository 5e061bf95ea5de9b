// This file plays the machines, because those of a test server run nothing.

package reserve

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/swactor/provisioning"
)

// From the state running until the first report.
const firstBootTime, wakeTime = 90 * time.Second, 10 * time.Second

// guest follows the protocol of phonehome's script.
type guest struct {
	key     provisioning.ExternalKey
	boot    int
	upAt    time.Time // zero while the machine does not run
	state   string
	armed   bool
	confirm string
}

// step lets a machine boot, or sends one report.
func (g *guest) step(t *testing.T, p power, service http.Handler) {
	switch {
	case p != running:
		g.upAt = time.Time{}
	case g.upAt.IsZero() && g.boot == 0:
		*g = guest{key: g.key, boot: 1, upAt: time.Now().Add(firstBootTime), state: "starting"}
	case g.upAt.IsZero():
		assert.True(t, g.armed, "%v starts without a script for this boot", g.key)
		*g = guest{key: g.key, boot: g.boot + 1, upAt: time.Now().Add(wakeTime), state: "starting"}
	case !time.Now().Before(g.upAt):
		g.obey(g.report(service))
	}
}

// report returns the first line of the answer.
func (g *guest) report(service http.Handler) string {
	form := fmt.Sprintf("agent=a&state=%s&boot=%d&confirm=%s", g.state, g.boot, g.confirm)
	if g.armed {
		form += "&arm=done"
	}
	r, answer := httptest.NewRequest(http.MethodPost, "/", strings.NewReader(form)), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+home.Credential(g.key))
	service.ServeHTTP(answer, r)
	line, _, _ := strings.Cut(answer.Body.String(), "\n")
	return line
}

func (g *guest) obey(answer string) {
	switch order, word, _ := strings.Cut(answer, " "); {
	case order == "run" && g.state == "starting":
		g.state = "ready"
	case order == "arm":
		g.armed = true
	case order == "confirm":
		g.confirm = word
	case order == "drain", order == "stop":
		g.state, g.armed = "ended", false
	}
}
