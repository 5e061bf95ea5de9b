package vsphereprovisioning_test

import (
	"context"
	"log"
	"net/url"
	"os"
	"os/signal"

	"github.com/vmware/govmomi"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/vsphere"
)

var fleet = provisioning.ControllerConfig{
	Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
		GroupID: "vm", Count: 2,
		Shape: provisioning.NodeShape{Image: "/Datacenter/vm/debian-13"},
		Boot:  provisioning.BootSpec{StartSwactorCommand: agent},
	}}},
}

func newProvider(secret sshboot.Secret) (sshboot.Provider, error) {
	vcenter := &url.URL{Scheme: "https", Host: "vcenter.example.com", Path: "/sdk",
		User: url.UserPassword(os.Getenv("VCENTER_USER"), os.Getenv("VCENTER_PASSWORD"))}
	return vsphereprovisioning.New(vsphereprovisioning.Config{
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, vcenter, false) },
		Secret:  secret,
		Folder:  "/Datacenter/vm/fleet",
		Pool:    "/Datacenter/host/Cluster/Resources",
	})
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
