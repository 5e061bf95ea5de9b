package vastprovisioning_test

import (
	"context"
	"log"
	"os"
	"os/signal"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/vastai"
)

var fleet = provisioning.ControllerConfig{
	Retry: provisioning.RetryPolicy{EndpointTimeout: time.Hour}, // a host may take that long to pull the image
	Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
		GroupID: "gpu", Count: 2,
		Shape: provisioning.NodeShape{Image: "vastai/base-image:@vastai-automatic-tag", GPUName: "RTX 3090", MaxPricePerHour: new(0.40)},
		Boot:  provisioning.BootSpec{StartSwactorCommand: agent},
	}}},
}

func newProvider(secret sshboot.Secret) (sshboot.Provider, error) {
	return vastprovisioning.New(vastprovisioning.Config{APIKey: os.Getenv("VAST_API_KEY"), Secret: secret})
}

// agent stands in for your own program. Its node is ready once it has printed this line.
const agent = `sh -c 'echo "joined $(hostname)"; exec sleep infinity'`

// Keep two machines until Ctrl-C, and give them back.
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
