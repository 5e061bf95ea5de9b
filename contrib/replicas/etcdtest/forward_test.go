package etcdtest_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/replicas"
	"github.com/swactor/provisioning/fakebackend"
)

func TestForward(t *testing.T) {
	s := newService(t, fakebackend.Config{})
	client := s.etcd.Client(t)
	serve := func(name string) (*replicas.Replica, *httptest.Server) {
		mux := http.NewServeMux()
		web := httptest.NewTLSServer(mux)
		t.Cleanup(web.Close)
		config := replicas.Config{Etcd: client, TLS: web.Client().Transport.(*http.Transport).TLSClientConfig,
			Controller: func(provisioning.RunID) (provisioning.ControllerConfig, error) { return s.config, nil }}
		if name == "owner" {
			config.Address = web.Listener.Addr().String()
		}
		r, err := replicas.New(config)
		require.NoError(t, err)
		mux.Handle("/jobs/", http.StripPrefix("/jobs", r.Forward("a", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, name, " ", r.URL, " ", r.Header.Get("Authorization"), " ", r.PostFormValue("state"))
		}))))
		return r, web
	}
	post := func(web *httptest.Server) string {
		request, err := http.NewRequestWithContext(withinAMinute(t), "POST", web.URL+"/jobs/a%2Fb?wait=1", strings.NewReader("state=ready"))
		require.NoError(t, err)
		request.Header = http.Header{"Authorization": {"token"}, "Content-Type": {"application/x-www-form-urlencoded"}}
		response, err := web.Client().Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return fmt.Sprint(response.StatusCode, " ", string(body))
	}
	owner, there := serve("owner")
	_, here := serve("standby")
	require.Regexp(t, "^503 .*no such run", post(here))
	var running sync.WaitGroup
	running.Go(func() { owner.Run(t.Context()) })
	t.Cleanup(running.Wait)
	require.NoError(t, owner.Submit(t.Context(), shape("a", 1, 1)))
	require.Equal(t, "200 owner /a%2Fb?wait=1 token ready", post(there))
	require.Equal(t, "200 owner /a%2Fb?wait=1 token ready", post(here))

	_, err := client.Put(t.Context(), "provisioning/owners/a", here.Listener.Addr().String())
	require.NoError(t, err)
	require.Regexp(t, "^503 .*taken over", post(here), "the address leads back to the standby")
}
