package gitea_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/internal/test/verify"
)

func TestAnAnswerWithoutAnEndIsAnError(t *testing.T) {
	verify.Slow(t)
	for want, answer := range map[string]http.HandlerFunc{
		"the answer has more than 32 MiB": func(w http.ResponseWriter, _ *http.Request) {
			_, err := io.WriteString(w, `{"runners": [{"name": "`)
			for part := strings.Repeat("x", 1<<20); err == nil; {
				_, err = io.WriteString(w, part)
			}
		},
		"the list has more than 200000 entries": func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"total_count": 1000000000, "runners": [%s{}]}`, strings.Repeat("{},", 50_000))
		},
	} {
		broken := httptest.NewServer(answer)
		defer broken.Close()
		server, err := gitea.NewServer(gitea.ServerConfig{URL: broken.URL, Token: "t"})
		require.NoError(t, err)
		_, err = server.Survey(t.Context())
		assert.ErrorContains(t, err, want)
	}
}
