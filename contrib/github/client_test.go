package githubprovisioning

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAnAnswerWithoutAnEndIsAnError(t *testing.T) {
	broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, err := io.WriteString(w, `{"runners": [{"name": "`)
		for part := strings.Repeat("x", 1<<20); err == nil; {
			_, err = io.WriteString(w, part)
		}
	}))
	defer broken.Close()
	root, err := url.Parse(broken.URL + "/")
	require.NoError(t, err)
	api, err := newAPI(root, broken.Client().Transport)
	require.NoError(t, err)
	_, _, err = api.Actions.ListRunners(t.Context(), "acme", "app", nil)
	require.ErrorContains(t, err, "the answer has more than 32 MiB")
}
