// This file plays as much of Compute Engine as the life of an instance needs.

package compat

import (
	"encoding/json"
	"net/http"
	"testing"

	"google.golang.org/api/compute/v1"
	"google.golang.org/api/option"

	p "github.com/swactor/provisioning"
	gce "github.com/swactor/provisioning/contrib/gce"
)

var project = account{
	spec: p.LogicalNodeSpec{Shape: p.NodeShape{Image: "projects/p/global/images/v1", InstanceType: "e2-small", Zone: "north1-a", ProviderLabels: map[string]string{"team": "ci"}}},
	open: func(t *testing.T, dir string) provider {
		client := &http.Client{Transport: inProcess{computeEngine(t, shelf{t, dir})}}
		service, err := compute.NewService(t.Context(), option.WithHTTPClient(client), option.WithEndpoint("https://compute.invalid/"))
		must(t, err)
		backend, err := gce.New(gce.Config{Service: service, Project: "p", Secret: []byte(accountSecret)})
		must(t, err)
		return backend
	},
	marks: func(t *testing.T, dir string) map[string]any {
		marks := map[string]any{}
		for name, instance := range (shelf{t, dir}).all() {
			entries := object{}
			for _, item := range instance["metadata"].(object)["items"].([]any) {
				entries[item.(object)["key"].(string)] = item.(object)["value"]
			}
			delete(entries, "user-data") // it may change, because Google does not compare two creates
			marks[name] = object{"labels": instance["labels"], "metadata": entries}
		}
		return marks
	},
}

func TestWriteGCE(t *testing.T) { project.write(t) }
func TestReadGCE(t *testing.T)  { project.read(t) }

func computeEngine(t *testing.T, instances shelf) http.Handler {
	const zone = "/projects/p/zones/north1-a"
	done := object{"name": "operation-1", "status": "DONE"}
	refuse := func(w http.ResponseWriter, code int, reason, message string) {
		reply(t, w, code, object{"error": object{"code": code, "message": message, "errors": []object{{"reason": reason, "message": message}}}})
	}
	routes := http.NewServeMux()
	routes.HandleFunc("POST "+zone+"/instances", func(w http.ResponseWriter, r *http.Request) {
		var instance object
		must(t, json.NewDecoder(r.Body).Decode(&instance))
		name := instance["name"].(string)
		if instances.all()[name] != nil {
			refuse(w, http.StatusConflict, "alreadyExists", name+" already exists")
			return
		}
		instance["status"], instance["networkInterfaces"] = "RUNNING", []object{{"networkIP": accountAddress}}
		instances.put(name, instance)
		reply(t, w, http.StatusOK, done)
	})
	routes.HandleFunc(zone+"/instances/{name}", func(w http.ResponseWriter, r *http.Request) {
		name := r.PathValue("name")
		switch instance := instances.all()[name]; {
		case instance == nil:
			refuse(w, http.StatusNotFound, "notFound", name+" was not found")
		case r.Method == http.MethodDelete:
			instances.remove(name)
			reply(t, w, http.StatusOK, done)
		default:
			reply(t, w, http.StatusOK, instance)
		}
	})
	routes.HandleFunc("GET "+zone+"/operations", func(w http.ResponseWriter, _ *http.Request) {
		reply(t, w, http.StatusOK, object{"kind": "compute#operationList"})
	})
	routes.HandleFunc("GET /projects/p/aggregated/instances", func(w http.ResponseWriter, _ *http.Request) {
		reply(t, w, http.StatusOK, object{"kind": "compute#instanceAggregatedList", "items": object{"zones/north1-a": object{"instances": instances.list()}}})
	})
	return routes
}
