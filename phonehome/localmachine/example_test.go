//go:build unix

package localmachine_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log"
	"net/http/httptest"
	"os"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// This service starts two agents on this computer, and gives them back. It needs sh and curl.
func Example() {
	dir, err := os.MkdirTemp("", "machines")
	check(err)
	defer os.RemoveAll(dir)

	server := httptest.NewUnstartedServer(nil)
	home := phonehome.Config{URL: "http://" + server.Listener.Addr().String(), Secret: []byte(rand.Text() + rand.Text()), Interval: time.Second}
	provider, err := localmachine.New(localmachine.Config{Dir: dir, Script: home.Script})
	check(err)
	backend, err := phonehome.New(provider, home)
	check(err)
	server.Config.Handler = backend
	server.Start()
	defer server.Close()

	controller, err := provisioning.NewController(provisioning.ControllerConfig{Backend: backend,
		Store: provisioning.NoStore, // a service would open one with contrib/boltstore
		Shape: provisioning.ClusterShape{RunID: "demo", Groups: []provisioning.NodeGroupSpec{{GroupID: "worker", Count: 2,
			Boot: provisioning.BootSpec{StartSwactorCommand: `sh -c 'touch ready && exec sleep 3600'`}}}}})
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	go controller.Run(ctx)
	for controller.Status().Ready < 2 && ctx.Err() == nil {
		time.Sleep(100 * time.Millisecond)
	}
	fmt.Println("ready:", controller.Status().Ready)
	check(controller.Teardown(ctx))
	left, err := os.ReadDir(dir)
	check(err)
	fmt.Println("left:", len(left))
	// It prints:
	// ready: 2
	// left: 0
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
