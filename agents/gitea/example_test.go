package gitea_test

import (
	"context"
	"net/http"
	"os"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
	"github.com/swactor/provisioning/status"
)

func scaleGitea(ctx context.Context, server service.Server, backend *phonehome.Backend, store provisioning.Store, image string) error {
	forge, err := gitea.NewServer(gitea.ServerConfig{URL: os.Getenv("GITEA_URL"), Scope: "acme", Token: os.Getenv("GITEA_TOKEN")})
	if err != nil {
		return err
	}
	groups := []ci.Group{ // the cheapest first
		{ID: "small", Labels: []string{"linux:docker://node:22"}},
		{ID: "large", Labels: []string{"linux:docker://node:22", "large:docker://node:22"}},
		{ID: "gpu", Labels: []string{"gpu:host"}},
	}
	types := map[provisioning.NodeGroupID]string{"small": "m7i.large", "large": "m7i.4xlarge", "gpu": "g6.xlarge"}
	router, err := ci.New(ci.Config{Server: forge, Groups: groups})
	if err != nil {
		return err
	}

	config := provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: "acme-ci"}, Backend: backend, Store: store}
	var scalers []*agents.Scaler
	for _, g := range groups {
		scaler, err := agents.New(agents.Config{Group: g.ID, System: router.System(g.ID), Max: 10, MaxJobTime: 3 * time.Hour})
		if err != nil {
			return err
		}
		config, scalers = scaler.Configure(config), append(scalers, scaler)
		config.Shape.Groups = append(config.Shape.Groups, provisioning.NodeGroupSpec{
			GroupID: g.ID, Shape: provisioning.NodeShape{Image: image, InstanceType: types[g.ID]}, Boot: gitea.Boot(),
		})
	}
	controller, err := provisioning.NewController(service.Safe(config))
	if err != nil {
		return err
	}

	webhook, err := gitea.Webhook(os.Getenv("WEBHOOK_SECRET"), router.Wake)
	if err != nil {
		return err
	}
	routes := http.NewServeMux()
	routes.Handle("POST /webhook", webhook)
	routes.Handle("/", service.Machines(phonehome.Backends{backend}, scalers...))
	return server.Run(ctx, controller, routes, status.Handler(controller))
}
