// This file plays as much of Azure as the life of a VM needs.

package compat

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	p "github.com/swactor/provisioning"
	azure "github.com/swactor/provisioning/contrib/azure"
)

// The name of the group has capitals, which a lease must not have.
const resourceGroup = "/subscriptions/s/resourceGroups/Farm"

var subscription = account{
	spec: p.LogicalNodeSpec{Shape: p.NodeShape{Image: "a:b:c:latest", InstanceType: "Standard_B1s", ProviderLabels: map[string]string{"team": "ci"}}},
	open: func(t *testing.T, dir string) provider {
		config := azure.Config{Credential: anybody{}, Subscription: "s", ResourceGroup: "Farm", Location: "north", Secret: []byte(accountSecret),
			Subnet: resourceGroup + "/providers/Microsoft.Network/virtualNetworks/n/subnets/s"}
		config.ClientOptions.Transport = &http.Client{Transport: inProcess{resourceManager(t, shelf{t, dir})}}
		backend, err := azure.New(config)
		must(t, err)
		return backend
	},
	marks: func(t *testing.T, dir string) map[string]any {
		marks := map[string]any{}
		for name, vm := range (shelf{t, dir}).all() {
			marks[name] = vm["tags"]
		}
		return marks
	},
}

func TestWriteAzure(t *testing.T) { subscription.write(t) }
func TestReadAzure(t *testing.T)  { subscription.read(t) }

type anybody struct{}

func (anybody) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: "test", ExpiresOn: time.Now().Add(time.Hour)}, nil
}

func resourceManager(t *testing.T, vms shelf) http.Handler {
	const machines, nic = "/providers/Microsoft.Compute/virtualMachines", resourceGroup + "/providers/Microsoft.Network/networkInterfaces/nic"
	refuse := func(w http.ResponseWriter, status int, code string) {
		reply(t, w, status, object{"error": object{"code": code, "message": code}})
	}
	routes := http.NewServeMux()
	handle := func(path string, serve http.HandlerFunc) { routes.HandleFunc(strings.ToLower(path), serve) }
	handle(resourceGroup+machines+"/{name}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		switch vm := vms.all()[name]; {
		case r.Method == http.MethodPut && vm != nil:
			refuse(w, http.StatusPreconditionFailed, "PreconditionFailed")
		case r.Method == http.MethodPut:
			must(t, json.NewDecoder(r.Body).Decode(&vm))
			vm["id"], vm["name"], vm["properties"] = resourceGroup+machines+"/"+name, name, object{"provisioningState": "Succeeded",
				"instanceView": object{"statuses": []object{{"code": "PowerState/running"}}}, "networkProfile": object{"networkInterfaces": []object{{"id": nic}}}}
			vms.put(name, vm)
			reply(t, w, http.StatusOK, vm)
		case vm == nil:
			refuse(w, http.StatusNotFound, "ResourceNotFound")
		case r.Method == http.MethodDelete:
			vms.remove(name)
		default:
			reply(t, w, http.StatusOK, vm)
		}
	})
	for _, scope := range []string{resourceGroup, "/subscriptions/s"} {
		handle(scope+machines, func(w http.ResponseWriter, _ *http.Request) { reply(t, w, http.StatusOK, object{"value": vms.list()}) })
	}
	handle(nic, func(w http.ResponseWriter, _ *http.Request) {
		reply(t, w, http.StatusOK, object{"properties": object{"ipConfigurations": []object{{"properties": object{"privateIPAddress": accountAddress}}}}})
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.URL.Path = strings.ToLower(r.URL.Path) // Azure ignores the case
		routes.ServeHTTP(w, r)
	})
}
