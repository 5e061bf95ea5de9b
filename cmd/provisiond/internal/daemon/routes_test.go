package daemon

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

func TestThereIsNoListWithoutALeader(t *testing.T) {
	s := New(fleettest.ParseGroups(t, ""))
	s.leader.Access.Store(&access.Access{Password: "secret"})
	request, answer := httptest.NewRequest(http.MethodGet, "/members.json", nil), httptest.NewRecorder()
	request.SetBasicAuth("anybody", "secret")
	s.pageHandler().ServeHTTP(answer, request)
	assert.Equal(t, http.StatusServiceUnavailable, answer.Code)
}
