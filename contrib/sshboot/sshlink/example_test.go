package sshlink_test

import (
	"context"
	"crypto/tls"
	"log"
	"net"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/sshlink"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/service"
)

// These stand for the New of a provider with that Script, for a store such as boltstore, and for your groups.
var (
	openProvider func(script func(provisioning.CreateLeaseRequest) string) phonehome.Provider
	store        provisioning.Store
	shape        provisioning.ClusterShape
)

// A service without an address of its own listens on loopback, and lets the links run its controller.
func Example() {
	const address = "127.0.0.1:8481"
	home, secure, err := phonehome.OpenIdentity("state", "https://"+address, false)
	check(err)
	script, err := sshlink.Script(home, home.Script)
	check(err)
	provider := openProvider(script)
	backend, err := phonehome.New(provider, home)
	check(err)

	port, err := net.Listen("tcp", address)
	check(err)
	server, port := service.Limit(port, backend)
	go func() { check(server.Serve(tls.NewListener(port, secure))) }()

	// The key is the Provider of the groups, which may be empty if there is only one.
	links, err := sshlink.New(sshlink.Config{Home: home, Providers: map[provisioning.ProviderKind]phonehome.Provider{"": provider}})
	check(err)
	controller, err := provisioning.NewController(links.Configure(provisioning.ControllerConfig{Backend: backend, Store: store, Shape: shape}))
	check(err)
	check(links.Run(context.Background(), controller))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
