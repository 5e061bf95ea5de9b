package hetznerprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/hetzner"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Keep two servers until Ctrl-C, and give them back.
func Example() {
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := hetznerprovisioning.New(hetznerprovisioning.Config{
		Token: os.Getenv("HCLOUD_TOKEN"), SSHKey: os.Getenv("HCLOUD_SSH_KEY"), Secret: secret,
	})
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
			Shape: provisioning.NodeShape{Image: "debian-13", InstanceType: "cx23"},
			Boot:  provisioning.BootSpec{StartSwactorCommand: `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`}, // your agent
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
		log.Fatal(err) // it names the servers that are still billed
	}
}
