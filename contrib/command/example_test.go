package commandprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Keep two machines until Ctrl-C, and give them back.
func Example() {
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := commandprovisioning.New(commandprovisioning.Config{
		Command: []string{"./hcloud.sh"}, Reads: []string{"image", "instanceType"}, Secret: secret,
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
		log.Fatal(err) // it names the machines that are still billed
	}
}
