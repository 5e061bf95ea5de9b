package gceprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"google.golang.org/api/compute/v1"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/gce"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Keep two instances until Ctrl-C, and give them back.
func Example() {
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	service, err := compute.NewService(context.Background()) // with the application default credentials
	if err != nil {
		log.Fatal(err)
	}
	provider, err := gceprovisioning.New(gceprovisioning.Config{Service: service, Project: os.Getenv("GOOGLE_CLOUD_PROJECT"), Secret: secret})
	if err != nil {
		log.Fatal(err)
	}
	backend, err := sshboot.New(provider, sshboot.Config{Secret: secret})
	if err != nil {
		log.Fatal(err)
	}
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: backend,
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
			GroupID: "vm", Count: 2,
			Shape: provisioning.NodeShape{
				Image:        "projects/ubuntu-os-cloud/global/images/family/ubuntu-2404-lts-amd64",
				InstanceType: "e2-small", Zone: "us-central1-a",
			},
			Boot: provisioning.BootSpec{
				SSHUser:             "ubuntu",
				StartSwactorCommand: `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`, // your agent
			},
		}}},
		OnEvent: func(e provisioning.Event) { log.Print(e) },
	})
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	if err := controller.Run(ctx); err != nil {
		log.Print(err)
	}
	stop() // a second Ctrl-C ends the program
	if err := controller.Teardown(context.Background()); err != nil {
		log.Fatal(err) // it names the instances that are still billed
	}
}
