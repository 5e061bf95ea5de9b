// This file hands the machines of a real provider from one build to the other.

package compat

import (
	"context"
	"encoding/json"
	"iter"
	"maps"
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
)

type provider interface {
	CreateLease(context.Context, p.CreateLeaseRequest) (p.CreateLeaseResult, error)
	LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error)
	DestroyLease(context.Context, p.DestroyLeaseRequest) error
	ListMachines(context.Context, p.RunID) iter.Seq2[p.Machine, error]
}

// account is the test's stand-in for a cloud. It keeps its machines in a directory.
type account struct {
	spec p.LogicalNodeSpec
	open func(t *testing.T, dir string) provider
	// marks returns the names and labels that the machines in a directory have, by machine.
	marks func(t *testing.T, dir string) map[string]any
}

const (
	accountDir     = "account"
	accountSecret  = "0123456789abcdef0123456789abcdef"
	accountAddress = "192.0.2.7" // of every machine; nothing connects to it
)

var accountKeys = []p.ExternalKey{{Run: "Färm 2", Node: "w-0", Attempt: 1}, {Run: "Färm 2", Node: "GPU_é-1-17", Attempt: 4711},
	{Run: "Färm 2", Node: p.NewLogicalNodeID(p.NodeGroupID(strings.Repeat("g", 100)), 1<<20-1), Attempt: math.MaxUint64 - 1}}

// rent returns the lease of each of accountKeys. sent is the number of earlier creates.
func (a account) rent(t *testing.T, backend provider, sent uint32) (leases []p.ProviderLeaseID) {
	for _, key := range accountKeys {
		request := p.CreateLeaseRequest{Key: key, Spec: a.spec, SlotAttempt: 1, CreatesSent: sent, Now: time.Now()}
		if sent > 0 {
			request.LastCreateAt = request.Now.Add(-time.Hour)
		}
		result, err := backend.CreateLease(t.Context(), request)
		must(t, err)
		leases = append(leases, result.Lease)
	}
	return leases
}

func (a account) write(t *testing.T) {
	must(t, os.Mkdir(accountDir, 0o700))
	save(t, "leases.json", a.rent(t, a.open(t, accountDir), 0))
}

// read expects that the machines of the writer are listed, adopted, reached and destroyed under
// their stored leases, and that new machines get the same names and labels.
func (a account) read(t *testing.T) {
	var leases []p.ProviderLeaseID
	load(t, "leases.json", &leases)
	written := a.marks(t, accountDir)
	if len(written) != len(accountKeys) {
		t.Fatalf("the writer has left %d machines, want %d", len(written), len(accountKeys))
	}
	t.Run("listed", func(t *testing.T) {
		listed := map[p.ProviderLeaseID]p.ExternalKey{}
		for m, err := range a.open(t, copyOf(t, accountDir)).ListMachines(t.Context(), accountKeys[0].Run) {
			must(t, err)
			listed[m.Lease] = m.Key
		}
		for i, lease := range leases {
			if listed[lease] != accountKeys[i] {
				t.Fatalf("the list lacks the lease %s with its key: %v", lease, listed)
			}
		}
	})
	t.Run("adopted", func(t *testing.T) {
		dir := copyOf(t, accountDir)
		same(t, "leases", plain(t, leases), plain(t, a.rent(t, a.open(t, dir), 1)))
		if n := len(a.marks(t, dir)); n != len(written) {
			t.Fatalf("there are %d machines after the repeated creates, want %d", n, len(written))
		}
	})
	t.Run("reached-and-destroyed", func(t *testing.T) {
		dir := copyOf(t, accountDir)
		backend := a.open(t, dir)
		for i, key := range accountKeys {
			found, err := backend.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: key, Spec: a.spec, Lease: leases[i], Now: time.Now()})
			if err != nil || found.Endpoint == nil || found.Endpoint.Host != accountAddress {
				t.Errorf("the lookup of %s returns %+v, %v", leases[i], found, err)
			}
			must(t, backend.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: key, Spec: a.spec, Lease: leases[i], Now: time.Now()}))
		}
		if left := a.marks(t, dir); len(left) > 0 {
			t.Fatalf("these machines are still billed: %v", slices.Sorted(maps.Keys(left)))
		}
	})
	t.Run("same-labels", func(t *testing.T) {
		dir := t.TempDir()
		a.rent(t, a.open(t, dir), 0)
		same(t, "machines", plain(t, written), plain(t, a.marks(t, dir)))
	})
}

// inProcess is an HTTP transport that calls a handler, so that an SDK opens no connection.
type inProcess struct{ http.Handler }

func (h inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	recorder := httptest.NewRecorder()
	h.ServeHTTP(recorder, r.Clone(r.Context()))
	answer := recorder.Result()
	answer.Request = r
	return answer, nil
}

// object is a JSON object.
type object = map[string]any

func reply(t *testing.T, w http.ResponseWriter, code int, body object) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	if err := json.NewEncoder(w).Encode(body); err != nil {
		t.Error(err)
	}
}

// shelf is a directory that has each machine as a JSON file.
type shelf struct {
	t   *testing.T
	dir string
}

const shelfSuffix = ".machine"

func (s shelf) path(name string) string   { return filepath.Join(s.dir, name+shelfSuffix) }
func (s shelf) put(name string, m object) { save(s.t, s.path(name), m) }
func (s shelf) remove(name string)        { must(s.t, os.Remove(s.path(name))) }

// all returns the machines by name.
func (s shelf) all() map[string]object {
	files, err := filepath.Glob(s.path("*"))
	must(s.t, err)
	machines := map[string]object{}
	for _, file := range files {
		var m object
		load(s.t, file, &m)
		machines[strings.TrimSuffix(filepath.Base(file), shelfSuffix)] = m
	}
	return machines
}

// list never returns nil, which JSON would show as null.
func (s shelf) list() []object { return slices.AppendSeq([]object{}, maps.Values(s.all())) }
