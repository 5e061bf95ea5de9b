package members_test

import (
	"context"
	"fmt"
	"log"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// An operator retires all three machines of a database at once. They leave in turn, so the workers always
// have two members to talk to. On real machines, give both groups a BootSpec from members.Boot, and the
// workers get these addresses in $SWACTOR_HOSTS_DB.
func Example() {
	keeper, err := members.New(
		members.Group{ID: "db", Membership: members.Quorum},
		members.Group{ID: "worker", Needs: []provisioning.NodeGroupID{"db"}},
	)
	check(err)

	var controller *provisioning.Controller
	up := func(group provisioning.NodeGroupID) (keys []provisioning.ExternalKey) {
		for _, m := range members.List(controller, group) {
			if m.State == members.Up {
				keys = append(keys, m.Key)
			}
		}
		return keys
	}
	var gone sync.Map
	left := make(chan int, 3) // how many members are up when one is destroyed
	provider := fakebackend.New(fakebackend.Config{OnCall: func(call fakebackend.Call) fakebackend.Outcome {
		if call.Kind == provisioning.DestroyLease {
			if _, repeated := gone.LoadOrStore(call.Key, true); !repeated {
				left <- len(up("db"))
			}
		}
		return call.Outcome
	}})
	controller, err = provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
		Backend: provider,
		Clock:   fastClock{time.Now()},
		Shape: provisioning.ClusterShape{RunID: "demo", Groups: []provisioning.NodeGroupSpec{
			{GroupID: "db", Count: 3},
			{GroupID: "worker", Count: 2},
		}},
	}))
	check(err)
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go controller.Run(ctx)
	check(controller.WaitConverged(ctx, 1))

	for _, key := range up("db") {
		check(controller.Retire(ctx, key, "a new kernel"))
	}
	for range 3 {
		fmt.Println("a member leaves, and", <-left, "are up")
	}
	fmt.Println("workers that are up:", len(up("worker")))
	// Output:
	// a member leaves, and 2 are up
	// a member leaves, and 2 are up
	// a member leaves, and 2 are up
	// workers that are up: 2
}

// fastClock runs 50 times as fast as a real one, because each turn takes over half a minute.
type fastClock struct{ start time.Time }

func (c fastClock) Now() time.Time { return c.start.Add(50 * time.Since(c.start)) }

func (c fastClock) Sleep(ctx context.Context, until time.Time, wake <-chan struct{}) {
	select {
	case <-time.After(until.Sub(c.Now()) / 50):
	case <-wake:
	case <-ctx.Done():
	}
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
