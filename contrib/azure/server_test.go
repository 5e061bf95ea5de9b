// This file serves a subscription over HTTP.
//
// The SDK's package fake reads the requests for VMs and writes their answers. Its errors have
// no messages, and its operations follow a script. So the server adds those two itself, as
// Azure sends them, and the client runs the poller that it uses with Azure. The fields of the
// instance view and of the network resources are those in the recordings of azure-cli.

package azureprovisioning

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	azfake "github.com/Azure/azure-sdk-for-go/sdk/azcore/fake"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/runtime"
	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9/fake"
)

type object = map[string]any

// apiError is an error as Azure sends it.
type apiError struct {
	status  int
	Code    string `json:"code"`
	Message string `json:"message"`
	Target  string `json:"target,omitempty"`
}

func (e *apiError) Error() string { return e.Code }

// limit is a token bucket that gets refill tokens after each period.
type limit struct {
	size, refill int
	period       time.Duration
}

// The limits are from the articles "Compute throttling limits" and "Understand how Azure
// Resource Manager throttles requests" at learn.microsoft.com.
var (
	armLimits = map[string]limit{"GET": {250, 25, time.Second}, "PUT": {200, 10, time.Second}, "DELETE": {200, 10, time.Second}}
	// The first limit is for a VM, and the second for the subscription.
	computeLimits = map[string][2]limit{
		"BeginCreateOrUpdate": {{12, 4, time.Minute}, {1500, 500, time.Minute}},
		"BeginDelete":         {{12, 4, time.Minute}, {1500, 500, time.Minute}},
		"Get":                 {{36, 12, time.Minute}, {24000, 8000, time.Minute}},
		"operation":           {{45, 15, time.Minute}, {15000, 5000, time.Minute}},
		"NewListPager":        {{900, 300, time.Minute}, {900, 300, time.Minute}},
		"NewListAllPager":     {{900, 300, time.Minute}, {900, 300, time.Minute}},
	}
)

type bucket struct {
	used     int
	filledAt time.Time
}

// take returns how long to wait if the bucket is empty, and otherwise 0.
func (s *subscription) take(name string, l limit) time.Duration {
	if s.buckets[name] == nil {
		s.buckets[name] = &bucket{filledAt: time.Now()}
	}
	b := s.buckets[name]
	periods := time.Since(b.filledAt) / l.period
	b.used, b.filledAt = max(0, b.used-int(periods)*l.refill), b.filledAt.Add(periods*l.period)
	if b.used >= l.size {
		return time.Until(b.filledAt.Add(l.period))
	}
	b.used++
	return 0
}

func (s *subscription) throttle(r *http.Request, call string) time.Duration {
	if s.unlimited {
		return 0
	}
	wait := s.take(r.Method, armLimits[r.Method])
	if limits, ok := computeLimits[call]; ok && wait == 0 {
		wait = max(s.take(call+r.URL.Path, limits[0]), s.take(call, limits[1]))
	}
	return wait
}

// callOf returns the name of the SDK's method that makes a request, or another word.
func callOf(r *http.Request) string {
	switch p := r.URL.Path; {
	case r.Method == http.MethodPut:
		return "BeginCreateOrUpdate"
	case r.Method == http.MethodDelete:
		return "BeginDelete"
	case strings.Contains(p, "/virtualMachines/"):
		return "Get"
	case strings.HasSuffix(p, "/virtualMachines") && strings.Contains(p, "/resourceGroups/"):
		return "NewListPager"
	case strings.HasSuffix(p, "/virtualMachines"):
		return "NewListAllPager"
	case strings.Contains(p, "/operations/"):
		return "operation"
	case strings.HasSuffix(p, "/resources"):
		return "resources"
	case strings.HasSuffix(p, "/skus"):
		return "skus"
	}
	return "network"
}

func (s *subscription) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer s.lock()()
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("X-Ms-Correlation-Request-Id", "correlation")
	err := s.serve(w, r, callOf(r))
	if refused, ok := errors.AsType[*apiError](err); ok {
		w.WriteHeader(refused.status)
		json.NewEncoder(w).Encode(object{"error": refused})
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (s *subscription) serve(w http.ResponseWriter, r *http.Request, call string) error {
	_, rest, inGroup := strings.Cut(r.URL.Path, "/resourceGroups/")
	groupName, _, _ := strings.Cut(rest, "/")
	switch {
	case r.Header.Get("Authorization") != "Bearer "+token:
		return &apiError{401, "InvalidAuthenticationToken", "The access token is invalid.", ""}
	case !strings.HasPrefix(r.URL.Path, subscriptionPath+"/"):
		return &apiError{404, "SubscriptionNotFound", "The subscription could not be found.", ""}
	case inGroup && !strings.EqualFold(groupName, resourceGroup):
		return &apiError{404, "ResourceGroupNotFound", "Resource group '" + groupName + "' could not be found.", ""}
	case r.URL.Query().Get("api-version") == "":
		return &apiError{400, "MissingApiVersionParameter", "The api-version query parameter is required.", ""}
	}
	if wait := s.throttle(r, call); wait > 0 {
		w.Header().Set("Retry-After", fmt.Sprint(math.Ceil(wait.Seconds())))
		return throttled
	}
	if queue := s.faults[call]; len(queue) > 0 {
		if s.faults[call] = queue[1:]; queue[0] == throttled {
			w.Header().Set("Retry-After", "7")
		}
		if queue[0] != nil {
			return queue[0]
		}
	}
	switch call {
	case "operation":
		return json.NewEncoder(w).Encode(s.operations[path.Base(r.URL.Path)].status())
	case "resources":
		all := []object{}
		for _, id := range slices.Sorted(maps.Keys(s.parts)) {
			all = append(all, object{"id": id})
		}
		return json.NewEncoder(w).Encode(object{"value": all})
	case "skus":
		return json.NewEncoder(w).Encode(object{"value": s.skus})
	case "network":
		ip := maps.Clone(s.parts[r.URL.Path])
		if ip == nil {
			return notFound
		}
		if id, public := ip["publicIPAddress"].(string); public {
			address := object{"id": id}
			if r.URL.Query().Get("$expand") == "ipConfigurations/publicIPAddress" {
				address["properties"] = s.parts[id]
			}
			ip["publicIPAddress"] = address
		}
		return json.NewEncoder(w).Encode(object{"id": r.URL.Path, "properties": object{"ipConfigurations": []object{{"properties": ip}}}})
	}
	// A new transport for each request, because it would mix up concurrent lists.
	transport := fake.NewVirtualMachinesServerTransport(s.fake(w.Header(), r))
	answer, err := transport.Do(r.WithContext(context.WithValue(context.Background(), runtime.CtxAPINameKey{}, "VirtualMachinesClient."+call)))
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	w.WriteHeader(answer.StatusCode)
	io.Copy(w, answer.Body) // fails only if the client has gone
	return nil
}

// fake returns the handlers for one request. header is that of its answer.
func (s *subscription) fake(header http.Header, r *http.Request) *fake.VirtualMachinesServer {
	announce := func(o *operation) {
		id := strconv.Itoa(len(s.operations))
		s.operations[id] = o
		header.Set("Azure-AsyncOperation", s.url+subscriptionPath+"/providers/Microsoft.Compute/locations/"+location+"/operations/"+id+"?api-version=2026-04-01")
	}
	return &fake.VirtualMachinesServer{
		BeginCreateOrUpdate: func(_ context.Context, _, name string, order compute.VirtualMachine, options *compute.VirtualMachinesClientBeginCreateOrUpdateOptions) (answer azfake.PollerResponder[compute.VirtualMachinesClientCreateOrUpdateResponse], refused azfake.ErrorResponder) {
			m, err := s.create(name, order, value(value(options).IfNoneMatch))
			if err != nil {
				refused.SetError(err)
				return
			}
			announce(m.operation)
			answer.SetTerminalResponse(http.StatusCreated, compute.VirtualMachinesClientCreateOrUpdateResponse{VirtualMachine: *m.model()}, nil)
			return
		},
		BeginDelete: func(_ context.Context, _, name string, _ *compute.VirtualMachinesClientBeginDeleteOptions) (answer azfake.PollerResponder[compute.VirtualMachinesClientDeleteResponse], _ azfake.ErrorResponder) {
			status := http.StatusNoContent
			if m := s.machines[name]; m != nil {
				status = http.StatusAccepted
				announce(s.delete(m))
			}
			answer.SetTerminalResponse(status, compute.VirtualMachinesClientDeleteResponse{}, nil)
			return
		},
		Get: func(_ context.Context, _, name string, options *compute.VirtualMachinesClientGetOptions) (answer azfake.Responder[compute.VirtualMachinesClientGetResponse], refused azfake.ErrorResponder) {
			m := s.machines[name]
			if m == nil || s.hides(m) {
				refused.SetError(notFound)
				return
			}
			vm := m.model()
			if value(value(options).Expand) == compute.InstanceViewTypesInstanceView {
				vm.Properties.InstanceView = m.view()
			}
			answer.SetResponse(http.StatusOK, compute.VirtualMachinesClientGetResponse{VirtualMachine: *vm}, nil)
			return
		},
		NewListPager: func(string, *compute.VirtualMachinesClientListOptions) (answer azfake.PagerResponder[compute.VirtualMachinesClientListResponse]) {
			answer.AddPage(http.StatusOK, compute.VirtualMachinesClientListResponse{VirtualMachineListResult: s.page(r, (*machine).model)}, nil)
			return
		},
		NewListAllPager: func(options *compute.VirtualMachinesClientListAllOptions) (answer azfake.PagerResponder[compute.VirtualMachinesClientListAllResponse]) {
			answer.AddPage(http.StatusOK, compute.VirtualMachinesClientListAllResponse{VirtualMachineListResult: s.page(r, func(m *machine) *compute.VirtualMachine {
				vm := m.model()
				if value(value(options).StatusOnly) == "true" {
					vm.Tags, vm.Properties = nil, &compute.VirtualMachineProperties{InstanceView: m.view()}
				}
				vm.ID = new(strings.Replace(*vm.ID, resourceGroup, strings.ToUpper(resourceGroup), 1))
				return vm
			})}, nil)
			return
		},
	}
}

// pageSize is small, so that the lists of the Check have several pages.
const pageSize = 20

func (s *subscription) page(r *http.Request, show func(*machine) *compute.VirtualMachine) compute.VirtualMachineListResult {
	page, query := compute.VirtualMachineListResult{Value: []*compute.VirtualMachine{}}, r.URL.Query()
	for _, name := range slices.Sorted(maps.Keys(s.machines)) {
		if len(page.Value) == pageSize {
			page.NextLink = new(s.url + r.URL.Path + "?" + query.Encode())
			break
		}
		if m := s.machines[name]; name > query.Get("$skiptoken") && !s.hides(m) {
			page.Value = append(page.Value, show(m))
			query.Set("$skiptoken", name)
		}
	}
	return page
}
