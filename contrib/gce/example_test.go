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

var fleet = provisioning.ControllerConfig{
	Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
		GroupID: "vm", Count: 2,
		Shape: provisioning.NodeShape{Image: "projects/ubuntu-os-cloud/global/images/family/ubuntu-2404-lts-amd64", InstanceType: "e2-small", Zone: "us-central1-a"},
		Boot:  provisioning.BootSpec{SSHUser: "ubuntu", StartSwactorCommand: agent},
	}}},
}

func newProvider(secret sshboot.Secret) (sshboot.Provider, error) {
	service, err := compute.NewService(context.Background()) // with the application default credentials
	if err != nil {
		return nil, err
	}
	return gceprovisioning.New(gceprovisioning.Config{Service: service, Project: os.Getenv("GOOGLE_CLOUD_PROJECT"), Secret: secret})
}

// agent stands in for your own program. Its node is ready once it has printed this line.
const agent = `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`

// Keep two instances until Ctrl-C, and give them back.
func Example() {
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := newProvider(secret)
	if err != nil {
		log.Fatal(err)
	}
	fleet.Backend, err = sshboot.New(provider, sshboot.Config{Secret: secret})
	if err != nil {
		log.Fatal(err)
	}
	fleet.Store = provisioning.NoStore // only for a trial; a service uses contrib/boltstore
	fleet.OnEvent = func(e provisioning.Event) { log.Print(e) }
	controller, err := provisioning.NewController(fleet)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	if err := controller.Run(ctx); err != nil {
		log.Print(err)
	}
	stop() // a second Ctrl-C ends the program
	if err := controller.Teardown(context.Background()); err != nil {
		log.Fatal(err) // the error names the machines that are still billed
	}
}
