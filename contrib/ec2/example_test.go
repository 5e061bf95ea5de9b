package ec2provisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/ec2"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Keep two machines until Ctrl-C, and give them back.
func Example() {
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := ec2provisioning.New(ec2provisioning.Config{
		Region: os.Getenv("AWS_REGION"), Secret: secret, DeleteDisks: true,
		Lifetime: 24 * time.Hour, FixedLifetime: true,
		SecurityGroups: []string{os.Getenv("FLEET_GROUP")}, RequireIMDSv2: true,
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
			Shape: provisioning.NodeShape{Image: os.Getenv("FLEET_IMAGE"), InstanceType: "t3.micro"},
			Boot: provisioning.BootSpec{
				SSHUser: "ec2-user", // on Amazon Linux
				// Your agent:
				StartSwactorCommand: `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`,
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
		log.Fatal(err) // it names the machines that are still billed
	}
}
