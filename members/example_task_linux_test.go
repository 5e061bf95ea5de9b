package members_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// Two machines each do one share of a job, and are given back. They are processes of this computer here. With a
// Store, the program could be killed and started again at any moment, and no share that is done would run again.
func ExampleTask() {
	dir, err := os.MkdirTemp("", "task")
	check(err)
	defer os.RemoveAll(dir)
	routes := http.NewServeMux()
	server := httptest.NewServer(routes)
	defer server.Close()

	home := phonehome.Config{URL: server.URL + "/home", Secret: []byte(rand.Text() + rand.Text()), Interval: time.Second}
	provider, err := localmachine.New(localmachine.Config{Dir: filepath.Join(dir, "machines"), Script: home.Script})
	check(err)
	backend, err := phonehome.New(provider, home)
	check(err)
	keeper, err := members.New(members.Group{ID: "render", Count: 2, Task: &members.Task{MaxRestarts: 3, MaxDuration: 2 * time.Minute}})
	check(err)
	routes.Handle("/home", backend)
	routes.Handle("/home/members", keeper.Handler(backend.Authenticate))

	boot := members.Boot(members.Commands{Command: []string{"sh", "-c", `echo "share $SWACTOR_INDEX of $SWACTOR_COUNT" >>"$OUT/$SWACTOR_INDEX"`}})
	boot.Env["OUT"] = dir
	controller, err := provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
		Backend: backend,
		Store:   provisioning.NoStore, // a service would open one with contrib/boltstore
		Shape:   provisioning.ClusterShape{RunID: "demo", Groups: []provisioning.NodeGroupSpec{{GroupID: "render", Boot: boot}}},
	}))
	check(err)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go controller.Run(ctx)

	var result members.Result
	for ; !result.Ended; result = members.ResultOf(controller, "render") {
		time.Sleep(100 * time.Millisecond)
	}
	for _, share := range []string{"0", "1"} {
		output, err := os.ReadFile(filepath.Join(dir, share))
		check(err)
		fmt.Print(string(output))
	}
	fmt.Println("status:", result.Status, "billed:", len(controller.Billed()))
	// It prints:
	// share 0 of 2
	// share 1 of 2
	// status: 0 billed: 0
}
