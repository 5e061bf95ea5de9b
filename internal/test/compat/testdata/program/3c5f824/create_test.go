// This file repeats a create of the release with the script of a later build. Only EC2
// compares the user data of two creates. The other providers find the machine by its
// name or label, which TestReadTexts compares.

package compat

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	ec2 "github.com/swactor/provisioning/contrib/ec2"
	"github.com/swactor/provisioning/phonehome"
)

// checkRepeatedCreate plays an upgrade while the result of a create is unknown. The new
// process has to adopt the machine. It must neither rent a second one, nor give the first
// one up while the lists of EC2 lag behind.
func checkRepeatedCreate(t *testing.T, form string) {
	if first, second := scriptOf(agentSpec.Boot), scriptOf(agentSpec.Boot); first != second {
		t.Error("two creates of one attempt have different scripts")
	}
	changed := home // so that the scripts differ even if the builds agree
	changed.Interval *= 2
	for _, config := range []phonehome.Config{home, changed} {
		r := &region{forms: []string{form}, lags: true}
		_, err := r.create(t, config, 1)
		if errors.Is(err, p.ErrRejected) || errors.Is(err, p.ErrLeaseLost) {
			t.Errorf("the machine is given up while the lists lag: %v", err)
		}
		r.lags = false
		result, err := r.create(t, config, 2)
		if err != nil || result.Lease != "i-0" || len(r.forms) != 1 {
			t.Errorf("the create returns %q, %v, and there are %d machines; want only i-0", result.Lease, err, len(r.forms))
		}
		if config.Interval == changed.Interval && r.mismatches == 0 {
			t.Error("EC2 has not refused the other script")
		}
	}
}

// region treats client tokens as EC2 does:
// https://docs.aws.amazon.com/ec2/latest/devguide/ec2-api-idempotency.html
type region struct {
	mu         sync.Mutex
	forms      []string // of the creates that made the machines i-0, i-1 and so on
	lags       bool     // lists are empty
	mismatches int
}

// create sends a create through a new provider, as a new process would.
func (r *region) create(t *testing.T, config phonehome.Config, sent uint32) (p.CreateLeaseResult, error) {
	server := httptest.NewServer(r)
	defer server.Close()
	provider, err := ec2.New(ec2.Config{URL: server.URL, Region: "north", Script: config.Script, Credentials: func(context.Context) (ec2.Credentials, error) {
		return ec2.Credentials{AccessKeyID: "test", SecretAccessKey: "test"}, nil
	}})
	must(t, err)
	backend, err := phonehome.New(provider, config)
	must(t, err)
	request := p.CreateLeaseRequest{Key: homeKey, Spec: agentSpec, SlotAttempt: 1, CreatesSent: sent, Now: time.Now()}
	request.Spec.Shape = p.NodeShape{Image: "ami-1", InstanceType: "large", Zone: "north-a"}
	if sent > 0 {
		request.LastCreateAt = request.Now.Add(-time.Minute)
	}
	return backend.CreateLease(t.Context(), request)
}

func (r *region) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	r.mu.Lock()
	defer r.mu.Unlock()
	refuse := func(code string) {
		http.Error(w, "<Response><Errors><Error><Code>"+code+"</Code></Error></Errors></Response>", http.StatusBadRequest)
	}
	if request.ParseForm() != nil {
		refuse("MalformedQueryString")
		return
	}
	form := request.PostForm
	switch action := form.Get("Action"); action {
	case "RunInstances":
		i := r.find(form.Get("ClientToken"), form.Get("Placement.AvailabilityZone"))
		if i < 0 {
			i, r.forms = len(r.forms), append(r.forms, form.Encode())
		} else if r.forms[i] != form.Encode() {
			r.mismatches++
			refuse("IdempotentParameterMismatch")
			return
		}
		fmt.Fprintf(w, "<RunInstancesResponse>%s</RunInstancesResponse>", instancesSet(i))
	case "DescribeInstances":
		found := ""
		if i := r.find(form.Get("Filter.1.Value.1"), ""); i >= 0 && !r.lags {
			found = "<item>" + instancesSet(i) + "</item>"
		}
		fmt.Fprintf(w, "<DescribeInstancesResponse><reservationSet>%s</reservationSet></DescribeInstancesResponse>", found)
	default:
		refuse("InvalidAction")
	}
}

// find returns the number of the machine that has a token, or -1. A token holds only within
// the zone that its create names. An empty zone matches all.
func (r *region) find(token, zone string) int {
	for i, text := range r.forms {
		form, err := url.ParseQuery(text)
		if err == nil && form.Get("ClientToken") == token && (zone == "" || form.Get("Placement.AvailabilityZone") == zone) {
			return i
		}
	}
	return -1
}

func instancesSet(i int) string {
	return fmt.Sprintf("<instancesSet><item><instanceId>i-%d</instanceId><instanceState><name>pending</name></instanceState></item></instancesSet>", i)
}
