package sshboot_test

import (
	"crypto/rand"
	"fmt"
	"log"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/fakebackend"
)

// Rent the machines of your provider, and boot them over SSH.
func Example() {
	secret := make(sshboot.Secret, 32)
	rand.Read(secret) // read it from a file instead, so that it survives a restart

	// Four methods that rent machines. Give each machine secret.CloudConfig(key) as
	// user data.
	provider := fakebackend.Lister{Backend: fakebackend.New(fakebackend.Config{})}

	backend, err := sshboot.New(provider, sshboot.Config{Secret: secret})
	if err != nil {
		log.Fatal(err)
	}
	defer backend.Close()
	controller, err := provisioning.NewController(provisioning.ControllerConfig{
		Backend: backend,
		Store:   new(fakebackend.Store), // with real machines, use package boltstore
		Shape: provisioning.ClusterShape{Groups: []provisioning.NodeGroupSpec{{
			GroupID: "worker", Count: 3,
			// The agent has joined when it prints "joined" and its ID.
			Boot: provisioning.BootSpec{StartSwactorCommand: "/usr/local/bin/agent"},
		}}},
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(controller.Status().Billed, "machines are billed") // until controller.Run boots them

	// Output:
	// 0 machines are billed
}
