// This file plays a customer of the real service.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var client = &http.Client{Timeout: patience, Transport: &http.Transport{DisableKeepAlives: true}}

// statusAt returns 0 if nobody answers.
func statusAt(url string) int {
	r, err := client.Get(url)
	if err != nil {
		return 0
	}
	defer r.Body.Close()
	return r.StatusCode
}

type customer struct {
	t           testing.TB
	url         string
	hasBalancer bool
}

// customer takes the path of a shard, or "".
func (s *site) customer(shard string) customer {
	return customer{s.t, "http://" + s.address(8080) + shard + "/databases/", shard != ""}
}

// ask repeats a request while the service is unavailable, if it is behind a balancer.
func (c customer) ask(method, path, body string, want int) (s Summary) {
	c.t.Helper()
	await(c.t, "the service takes "+method+" "+path, func() bool {
		r, err := client.Do(must(http.NewRequest(method, c.url+path, strings.NewReader(body))))
		require.NoError(c.t, err)
		defer r.Body.Close()
		if c.hasBalancer && (r.StatusCode == http.StatusServiceUnavailable || r.StatusCode == http.StatusBadGateway) {
			return false
		}
		answer := must(io.ReadAll(r.Body))
		if require.Equal(c.t, want, r.StatusCode, "%s", answer); want == http.StatusOK {
			require.NoError(c.t, json.Unmarshal(answer, &s))
		}
		return true
	})
	return s
}

func etcdctl(t testing.TB, endpoint string, args ...string) (text string) {
	await(t, "etcd answers", func() bool {
		out, err := exec.Command("etcdctl", append([]string{"--endpoints", endpoint}, args...)...).Output()
		text = string(out)
		return err == nil
	})
	return text
}

// keepWriting writes to a database until check is called. That requires each acknowledged write at each of some endpoints.
func keepWriting(t testing.TB, endpoints []string) (check func(endpoints []string)) {
	return keepWritingTo(t, func() []string { return endpoints })
}

// endpointsOf returns a function that asks the service for the endpoints of a database. While that has none or is down, the function
// returns the last that it has had.
func (c customer) endpointsOf(name string) func() []string {
	last := c.ask("GET", name, "", http.StatusOK).Endpoints
	return func() []string {
		if r, err := client.Get(c.url + name); err == nil {
			defer r.Body.Close()
			var s Summary
			if json.NewDecoder(r.Body).Decode(&s) == nil && len(s.Endpoints) > 0 {
				last = s.Endpoints
			}
		}
		return last
	}
}

// keepWritingTo is keepWriting for a database whose endpoints change.
func keepWritingTo(t testing.TB, present func() []string) (check func(endpoints []string)) {
	ctx, stop := context.WithCancel(t.Context())
	var writing sync.WaitGroup
	var acknowledged []string
	var longestPause time.Duration
	lastAt := time.Now()
	writing.Go(func() {
		for i := 0; ctx.Err() == nil; i++ {
			key, endpoints := fmt.Sprint("key", i), present()
			body := must(json.Marshal(map[string][]byte{"key": []byte(key)}))
			r, err := client.Post("http://"+endpoints[i%len(endpoints)]+"/v3/kv/put", "application/json", strings.NewReader(string(body)))
			if err == nil && r.Body.Close() == nil && r.StatusCode == http.StatusOK {
				acknowledged = append(acknowledged, key)
				longestPause, lastAt = max(longestPause, time.Since(lastAt)), time.Now()
			}
			time.Sleep(200 * time.Millisecond)
		}
	})
	return func(endpoints []string) {
		stop()
		writing.Wait()
		t.Logf("%d writes were acknowledged, with at most %v between two", len(acknowledged), longestPause)
		require.NotEmpty(t, acknowledged)
		require.NotEmpty(t, endpoints)
		for _, endpoint := range endpoints {
			require.Subset(t, strings.Fields(etcdctl(t, endpoint, "get", "--keys-only", "--prefix", "key")), acknowledged)
		}
	}
}
