// This file runs the cluster of the manual with large inputs, as manual_test.go does for the older programs.

package compat

import (
	"maps"
	"net/http"
	"strings"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	server "github.com/swactor/provisioning/service"
)

// TestFirstCluster runs in both builds, so it asks for nothing that the release could not do.
func TestFirstCluster(t *testing.T) {
	w := newWorkshop(t)
	env, secrets := longEnv(), manySecrets("SECRET")

	keeper, err := members.New(members.Group{ID: "head"}, members.Group{ID: "app", Needs: []p.NodeGroupID{"head"}})
	must(t, err)
	must(t, keeper.SetSecrets("app", secrets))
	head := p.NodeGroupSpec{GroupID: "head", Count: 1, Boot: members.Boot(members.Commands{Command: []string{"sleep", "900"}})}
	health := []string{"sh", "-c", strings.Repeat("true && ", 50) + "true"}
	app := p.NodeGroupSpec{GroupID: "app", Count: 1, Boot: members.Boot(members.Commands{Command: witness(w.dir + "/seen"), Health: health})}
	maps.Copy(app.Boot.Env, env)
	controller, err := p.NewController(server.Safe(keeper.Configure(p.ControllerConfig{
		Backend: w.backend, Store: w.store, Shape: p.ClusterShape{RunID: "lab", Groups: []p.NodeGroupSpec{head, app}},
	})))
	must(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", w.backend)
	mux.Handle("/home/members", keeper.Handler(w.backend.Authenticate))
	w.serve(controller, mux)

	expectWitnessed(t, w.dir+"/seen", env, secrets)
	await(t, "both machines are ready", func() bool { return controller.Status().Ready == 2 })
}
