package openstackprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/gophercloud/gophercloud/v2"
	"github.com/gophercloud/gophercloud/v2/openstack"
	"github.com/gophercloud/gophercloud/v2/openstack/compute/v2/servers"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/openstack"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Keep two servers until Ctrl-C, and give them back.
func Example() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	login, err := openstack.AuthOptionsFromEnv()
	if err != nil {
		log.Fatal(err)
	}
	login.AllowReauth = true // tokens expire
	cloud, err := openstack.AuthenticatedClient(ctx, login)
	if err != nil {
		log.Fatal(err)
	}
	compute, err := openstack.NewComputeV2(cloud, gophercloud.EndpointOpts{Region: os.Getenv("OS_REGION_NAME")})
	if err != nil {
		log.Fatal(err)
	}
	secret, err := sshboot.ReadSecret("secret")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := openstackprovisioning.New(openstackprovisioning.Config{
		Compute: compute, Secret: secret,
		Server: servers.CreateOpts{
			Networks:       []servers.Network{{UUID: os.Getenv("NETWORK")}},
			SecurityGroups: []string{os.Getenv("SECURITY_GROUP")}, // must let SSH in
		},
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
			GroupID: "worker", Count: 2,
			Shape: provisioning.NodeShape{Image: os.Getenv("IMAGE"), InstanceType: os.Getenv("FLAVOR")},
			Boot:  provisioning.BootSpec{StartSwactorCommand: `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`}, // your agent
		}}},
		OnEvent: func(e provisioning.Event) { log.Print(e) },
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := controller.Run(ctx); err != nil {
		log.Print(err)
	}
	stop() // a second Ctrl-C ends the program
	if err := controller.Teardown(context.Background()); err != nil {
		log.Fatal(err) // it names the servers that are still billed
	}
}
