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
)

func scaleGitea(ctx context.Context, mux *http.ServeMux, backend *phonehome.Backend, store provisioning.Store, image string) error {
	server, err := gitea.NewServer(gitea.ServerConfig{URL: os.Getenv("GITEA_URL"), Scope: "acme", Token: os.Getenv("GITEA_TOKEN")})
	if err != nil {
		return err
	}
	groups := []ci.Group{ // the cheapest first
		{ID: "small", Labels: []string{"linux:docker://node:22"}},
		{ID: "large", Labels: []string{"linux:docker://node:22", "large:docker://node:22"}},
		{ID: "gpu", Labels: []string{"gpu:host"}},
	}
	types := map[provisioning.NodeGroupID]string{"small": "m7i.large", "large": "m7i.4xlarge", "gpu": "g6.xlarge"}
	router, err := ci.New(ci.Config{Server: server, Groups: groups})
	if err != nil {
		return err
	}

	config := provisioning.ControllerConfig{Shape: provisioning.ClusterShape{RunID: "acme-ci"}, Backend: backend, Store: store,
		OnEvent: provisioning.LogEvents(nil), Retry: provisioning.RetryPolicy{MaxRestartDelay: time.Hour}}
	var scalers []*agents.Scaler
	for _, g := range groups {
		scaler, err := agents.New(agents.Config{Group: g.ID, System: router.System(g.ID), Max: 10, MaxJobTime: 3 * time.Hour})
		if err != nil {
			return err
		}
		config, scalers = scaler.Configure(config), append(scalers, scaler)
		config.Shape.Groups = append(config.Shape.Groups, provisioning.NodeGroupSpec{
			GroupID: g.ID, Shape: provisioning.NodeShape{Image: image, InstanceType: types[g.ID]}, Boot: gitea.Boot(),
			Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}, Health: provisioning.Health{ToleranceSeconds: 600},
		})
	}
	controller, err := provisioning.NewController(config)
	if err != nil {
		return err
	}

	webhook, err := gitea.Webhook(os.Getenv("WEBHOOK_SECRET"), router.Wake)
	if err != nil {
		return err
	}
	mux.Handle("POST /webhook", webhook)
	mux.Handle("POST /home", backend) // serve this mux at phonehome's URL
	mux.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scalers...))
	return controller.Run(ctx)
}
