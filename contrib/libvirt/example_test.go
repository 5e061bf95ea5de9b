package libvirtprovisioning_test

import (
	"fmt"
	"log"
	"net/url"

	"github.com/digitalocean/go-libvirt"

	"github.com/swactor/provisioning/contrib/libvirt"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Run a cluster on the virtual machines of a host.
func Example() {
	secret := sshboot.Secret("at least 32 random bytes, from a file")
	host, err := url.Parse("qemu:///system")
	if err != nil {
		log.Fatal(err)
	}
	provider, err := libvirtprovisioning.New(libvirtprovisioning.Config{
		Connect:  func() (*libvirt.Libvirt, error) { return libvirt.ConnectToURI(host) },
		Secret:   secret,
		Pool:     "default", // for images with cloud-init
		UserData: "#cloud-config\npackages: [git]\n",
	})
	if err != nil {
		log.Fatal(err)
	}
	backend, err := sshboot.New(provider, sshboot.Config{Secret: secret})
	fmt.Println(backend != nil, err) // give the backend to a provisioning.Controller

	// Output:
	// true <nil>
}
