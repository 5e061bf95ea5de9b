package vasttest

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// start returns a server and a function that returns its answer to a request.
func start() (*Server, func(method, path, body string) string) {
	s := New("key", Offer{ID: 1, GPUName: "RTX 4090", Price: 0.4, Verified: true}, Offer{ID: 2, Price: 0.2, MinBid: 0.1, Verified: true}, Offer{ID: 3})
	s.SetLimited(false)
	return s, func(method, path, body string) string {
		r, w := httptest.NewRequest(method, "/api/"+path, strings.NewReader(body)), httptest.NewRecorder()
		r.Header.Set("Authorization", "Bearer key")
		s.ServeHTTP(w, r)
		return fmt.Sprintf("%d %s", w.Code, w.Body)
	}
}

func TestSearch(t *testing.T) {
	s, call := start()
	s.Take(2)
	for query, ids := range map[string]string{
		`{}`:                               "1",
		`{"rentable": {}, "verified": {}}`: "123",
		`{"rentable": {}, "type": "bid", "dph_total": {"gt": 0, "lte": 0.1}}`: "2",
		`{"gpu_name": {"in": ["RTX 4090"]}}`:                                  "1",
		`{"gpu_name": {"notin": ["RTX 4090"]}}`:                               "",
	} {
		found := regexp.MustCompile(`"id":\d`).FindAllString(call("POST", "v0/bundles/", query), -1)
		require.Equal(t, ids, strings.ReplaceAll(strings.Join(found, ""), `"id":`, ""), query)
	}
}

func TestInstance(t *testing.T) {
	s, call := start()
	s.BootAfter(3)
	s.ListAfter(1)
	s.SetSSH("127.0.0.1", 4022)
	require.Contains(t, call("PUT", "v0/asks/1/", `{"image": "i", "env": {"-p 10022:10022": "1"}}`), `200 {"new_contract":1001,`)
	require.Contains(t, call("GET", "v1/instances/", ""), `"instances":[]`)
	for _, status := range []string{"null", `"created"`, `"loading"`, `"running"`} {
		require.Contains(t, call("GET", "v0/instances/1001/", ""), `"actual_status":`+status)
	}
	require.Contains(t, call("GET", "v1/instances/", ""), `"ports":{"10022/tcp":[{"HostIp":"0.0.0.0","HostPort":"4022"}]}`)
	require.Contains(t, call("DELETE", "v0/instances/1001/", ""), "200 ")
	require.Contains(t, call("DELETE", "v0/instances/1001/", ""), "404 ")
	require.Equal(t, `200 {"instances":null}`, call("GET", "v0/instances/1001/", ""))
}

func TestMoneyTraps(t *testing.T) {
	s, call := start()
	require.Contains(t, call("PUT", "v0/asks/1/", `{"image": "i", "label": "a"}`), "200 ")
	require.Contains(t, call("PUT", "v0/asks/1/", `{"image": "i", "label": "a"}`), "200 ")
	require.Contains(t, call("PUT", "v0/asks/2/", `{"image": "i", "price": 0.1}`), "200 ")
	s.Outbid(1003)
	require.Contains(t, call("PUT", "v0/asks/2/", `{"image": "i", "cancel_unavail": true}`), "410 ")
	require.Contains(t, call("PUT", "v0/asks/2/", `{"image": "i"}`), "200 ")
	require.Contains(t, call("PUT", "v0/asks/3/", `{"image": "i", "onstart": "`+strings.Repeat("x", 4049)+`"}`), "400 ")
	require.Equal(t, []Instance{
		{ID: 1001, Ask: 1, Label: "a", Status: "running", Price: 0.4}, {ID: 1002, Ask: 1, Label: "a", Status: "created", Price: 0.4},
		{ID: 1003, Ask: 2, Status: "stopped", Price: 0.1, Bid: 0.1}, {ID: 1004, Ask: 2, Status: "stopped", Price: 0.2},
	}, s.Instances())
}

func TestFaultsAndPages(t *testing.T) {
	s, call := start()
	s.Fail("PUT", 429, TooFrequent)
	s.LoseAnswer("PUT")
	require.Equal(t, "429 "+TooFrequent, call("PUT", "v0/asks/1/", `{"image": "i"}`))
	require.PanicsWithValue(t, http.ErrAbortHandler, func() { call("PUT", "v0/asks/1/", `{"image": "i"}`) })
	require.Zero(t, s.Faults("PUT"))
	require.Len(t, s.Instances(), 1)
	for range 50 {
		call("PUT", "v0/asks/1/", `{"image": "i"}`)
	}
	token := ""
	for _, found := range []string{"25", "25", "1"} {
		page := call("GET", "v1/instances/?after_token="+token, "")
		require.Contains(t, page, `"instances_found":`+found+`,`)
		token = regexp.MustCompile(`"next_token":"?([^,"]*)`).FindStringSubmatch(page)[1]
	}
	require.Equal(t, "null", token)
	s.key = "new"
	require.Contains(t, call("GET", "v1/instances/", ""), "401 ")
}
