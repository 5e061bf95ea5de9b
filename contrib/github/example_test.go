package githubprovisioning_test

import (
	"context"
	"log"
	"net/http"
	"os"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/contrib/github"
	"github.com/swactor/provisioning/phonehome"
)

// scaleGitHub serves an organization with small and large runners.
func scaleGitHub(ctx context.Context, routes *http.ServeMux, backend *phonehome.Backend, store provisioning.Store, image string) error {
	server, err := githubprovisioning.New(githubprovisioning.Config{
		Organization: "acme", Repositories: []string{"app", "site"},
		Token: os.Getenv("GITHUB_TOKEN"), WebhookSecret: os.Getenv("WEBHOOK_SECRET"),
		Groups: []ci.Group{
			{ID: "small", Labels: []string{"self-hosted", "linux"}},
			{ID: "large", Labels: []string{"self-hosted", "linux", "large"}},
		},
	})
	if err != nil {
		return err
	}
	defer server.Close()

	boot := githubprovisioning.Boot("/opt/actions-runner")
	boot.Env["PHONEHOME_USER"] = "runner" // the runner refuses root
	config := provisioning.ControllerConfig{Backend: backend, Store: store, OnEvent: provisioning.LogEvents(nil)}
	config.Shape.Groups = []provisioning.NodeGroupSpec{
		{GroupID: "small", Boot: boot, Shape: provisioning.NodeShape{Image: image, InstanceType: "m7i.large"}},
		{GroupID: "large", Boot: boot, Shape: provisioning.NodeShape{Image: image, InstanceType: "m7i.4xlarge"}},
	}
	var scalers []*agents.Scaler
	for _, group := range config.Shape.Groups {
		scaler, err := agents.New(agents.Config{Group: group.GroupID, System: server.Router().System(group.GroupID), Max: 20})
		if err != nil {
			return err
		}
		scalers, config = append(scalers, scaler), scaler.Configure(config)
	}
	routes.Handle("POST /webhook", server.Webhook())
	routes.Handle("POST /home", backend) // serve this mux at phonehome's URL
	routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scalers...))

	controller, err := provisioning.NewController(config)
	if err != nil {
		return err
	}
	return controller.Run(ctx) // until ctx ends; the machines and their jobs keep running
}

// A service makes a backend and a store, as docs/boot.md and docs/operate.md show, and serves
// http.DefaultServeMux. This example needs an account, so it is compiled and not run.
func Example() {
	var backend *phonehome.Backend
	var store provisioning.Store
	log.Print(scaleGitHub(context.Background(), http.DefaultServeMux, backend, store, "ami-0123456789abcdef0"))
}
