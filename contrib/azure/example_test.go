package azureprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"

	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/azure"
	"github.com/swactor/provisioning/contrib/sshboot"
)

var fleet = provisioning.ControllerConfig{
	Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
		GroupID: "vm", Count: 2,
		Shape: provisioning.NodeShape{Image: "Canonical:ubuntu-24_04-lts:server:latest", InstanceType: "Standard_B2s_v2"},
		Boot:  provisioning.BootSpec{SSHUser: "azureuser", StartSwactorCommand: agent},
	}}},
}

func newProvider(secret sshboot.Secret) (sshboot.Provider, error) {
	credential, err := azidentity.NewAzureCLICredential(nil) // in a service, use its managed identity
	if err != nil {
		return nil, err
	}
	return azureprovisioning.New(azureprovisioning.Config{
		Credential: credential, Subscription: os.Getenv("AZURE_SUBSCRIPTION_ID"), ResourceGroup: os.Getenv("AZURE_RESOURCE_GROUP"),
		Location: os.Getenv("AZURE_LOCATION"), Subnet: os.Getenv("AZURE_SUBNET"), Secret: secret,
	})
}

// agent stands in for your own program. Its node is ready once it has printed this line.
const agent = `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`

// Keep two VMs until Ctrl-C, and give them back.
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
