// This file plays as much of Compute Engine and Azure as a create needs.

package labels

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	p "github.com/swactor/provisioning"
	azure "github.com/swactor/provisioning/contrib/azure"
	gce "github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

type object = map[string]any

// An api is an HTTP transport that opens no connection. It returns the status and the body of each answer.
type api func(*http.Request) (int, object)

func (serve api) RoundTrip(request *http.Request) (*http.Response, error) {
	status, body := serve(request)
	recorder := httptest.NewRecorder()
	recorder.Header().Set("Content-Type", "application/json")
	recorder.WriteHeader(status)
	err := json.NewEncoder(recorder).Encode(body)
	answer := recorder.Result()
	answer.Request = request
	return answer, err
}

func TestGCE(t *testing.T) {
	expectSameMarks(t, "gce.json", func(t *testing.T, key p.ExternalKey) marks {
		var instance object
		engine := api(func(r *http.Request) (int, object) {
			switch {
			case r.Method == http.MethodPost:
				fixture.Must(t, json.NewDecoder(r.Body).Decode(&instance))
				instance["status"] = "RUNNING"
				return http.StatusOK, object{"name": "operation-1", "status": "DONE"}
			case strings.HasSuffix(r.URL.Path, "/operations"):
				return http.StatusOK, object{"kind": "compute#operationList"}
			case instance == nil:
				return http.StatusNotFound, object{"error": object{"code": http.StatusNotFound, "errors": []object{{"reason": "notFound"}}}}
			}
			return http.StatusOK, instance
		})
		service, err := compute.NewService(t.Context(), option.WithHTTPClient(&http.Client{Transport: engine}), option.WithEndpoint("https://compute.invalid/"))
		fixture.Must(t, err)
		provider, err := gce.New(gce.Config{Service: service, Project: "p", Secret: []byte(secret)})
		fixture.Must(t, err)
		shape := p.NodeShape{Image: "projects/p/global/images/v1", InstanceType: "e2-small", Zone: "north1-a"}
		created, err := provider.CreateLease(t.Context(), createRequest(key, shape))
		fixture.Must(t, err)

		for _, item := range instance["metadata"].(object)["items"].([]any) {
			instance[item.(object)["key"].(string)] = item.(object)["value"]
		}
		instance["lease"] = created.Lease
		return pick(t, instance, "lease", "name", "labels", "swactor-key")
	})
}

type anybody struct{}

func (anybody) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: "test", ExpiresOn: time.Now().Add(time.Hour)}, nil
}

func TestAzure(t *testing.T) {
	expectSameMarks(t, "azure.json", func(t *testing.T, key p.ExternalKey) marks {
		var vm object
		manager := api(func(r *http.Request) (int, object) {
			switch {
			case r.Method == http.MethodPut:
				fixture.Must(t, json.NewDecoder(r.Body).Decode(&vm))
				vm["id"] = r.URL.Path
				vm["name"] = path.Base(r.URL.Path)
				vm["properties"] = object{"provisioningState": "Succeeded"}
			case vm == nil:
				return http.StatusNotFound, object{"error": object{"code": "ResourceNotFound"}}
			}
			return http.StatusOK, vm
		})
		config := azure.Config{ // the name of the group has a capital, which a lease must not have
			Credential: anybody{}, Subscription: "s", ResourceGroup: "Farm", Location: "north", Secret: []byte(secret),
			Subnet: "/subscriptions/s/resourceGroups/Farm/providers/Microsoft.Network/virtualNetworks/n/subnets/s",
		}
		config.ClientOptions.Transport = &http.Client{Transport: manager}
		provider, err := azure.New(config)
		fixture.Must(t, err)
		created, err := provider.CreateLease(t.Context(), createRequest(key, p.NodeShape{Image: "a:b:c:latest", InstanceType: "Standard_B1s"}))
		fixture.Must(t, err)
		vm["lease"] = created.Lease
		return pick(t, vm, "lease", "name", "tags")
	})
}
