package wiring

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

func TestAnIgnoredShapeStaysIgnored(t *testing.T) {
	play(t, func(w *world) {
		for i, size := range []int{4, 2, 2} {
			t.Log("start", i)
			config := w.config(group("train", size, "v1"))
			config.Shape.Generation = uint64(10 * size)
			must(w.T, w.start(config, gang(0)))
			w.settle(4)
		}
	})
}

func TestARefusedSizeStaysRefused(t *testing.T) {
	play(t, func(w *world) {
		must(w.T, w.start(w.config(group("train", 4, "v1")), gang(0)))
		w.settle(4)
		config := w.config(group("train", 2, "v2"))
		config.Guard = func(p provisioning.UpdatePlan) error {
			if len(p.Replaces) > 0 {
				return errors.New("not during a job")
			}
			return nil
		}
		for range 3 {
			must(w.T, w.start(config, gang(0)))
			w.settle(4)
		}
	})
}

type idleSystem struct{ agents.System }

func TestAScalerInEitherOrder(t *testing.T) {
	needs := func(id provisioning.NodeGroupID) []provisioning.NodeGroupID { return []provisioning.NodeGroupID{id} }
	for name, g := range map[string]members.Group{"gang": gang(2), "task": {ID: "train", Count: 2, Task: &members.Task{MaxDuration: -1}},
		"quorum": {ID: "train", Membership: members.Quorum}, "client": {ID: "train", Needs: needs("web")},
		"sidecar": {ID: "train", Sidecar: true, Count: 1}, "needed": {ID: "web", Needs: needs("train")}} {
		t.Run(name, func(t *testing.T) {
			got := make(map[string]string)
			for _, order := range []string{"aks", "ask", "sak", "kas", "ksa", "ska"} {
				play(t, func(w *world) {
					scaler, err := agents.New(agents.Config{Group: "train", System: idleSystem{}, Max: 8, MaxJobTime: time.Hour})
					must(w.T, err)
					config := w.config(group("web", 1, "v1"), group("train", 0, "v1"))
					for _, step := range order {
						config = map[rune]func(provisioning.ControllerConfig) provisioning.ControllerConfig{
							'a': scaler.Configure, 'k': w.keeper(g).Configure, 's': service.Safe}[step](config)
					}
					got[order] = "refused"
					if w.controller, err = provisioning.NewController(config); err == nil {
						shape := w.controller.Shape()
						got[order] = fmt.Sprintf("%+v", shape.Group("train").Rollout)
					}
				})
				if got[order] != got["aks"] {
					t.Errorf("%s: %s, but aks: %s", order, got[order], got["aks"])
				}
			}
		})
	}
}

func TestListsThatAreSetAfterTheKeeper(t *testing.T) {
	own := []provisioning.NodeGroupID{"web"}
	for name, set := range map[string]func(*provisioning.ControllerConfig){
		"nothing":  func(*provisioning.ControllerConfig) {},
		"Stateful": func(c *provisioning.ControllerConfig) { c.Stateful = own },
		"Tenants":  func(c *provisioning.ControllerConfig) { c.Tenants = nil },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(w *world) {
				config := w.keeper(quorum).Configure(w.config(group("db", 1, "v1"), group("web", 1, "v1")))
				if set(&config); w.run(config) != nil {
					return
				}
				w.settle(2)
				w.provider.Kill("db-0") // switched off
				time.Sleep(2 * time.Hour)
				require.Zero(w.T, w.destroyed("db"))
			})
		})
	}
}
