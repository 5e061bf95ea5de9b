package status

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
)

// One of three zones is sold out for ten minutes, and nothing moves the member back that has taken another.
func TestASpreadQuorumWithItsMajorityInOneZoneNeedsAttention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hasRoom atomic.Bool
		cloud := fakebackend.New(fakebackend.Config{DistinctAddresses: true, OnCall: func(call fakebackend.Call) fakebackend.Outcome {
			if call.Kind == provisioning.CreateLease && call.Spec.Shape.Zone == "c" && !hasRoom.Load() {
				return fakebackend.OutOfCapacity()
			}
			return call.Outcome
		}})
		db := group("db", 3)
		db.Capacity.Spread = true
		for _, zone := range []string{"a", "b", "c"} {
			db.Capacity.Alternatives = append(db.Capacity.Alternatives, provisioning.Alternative{Name: "in-" + zone, Shape: provisioning.NodeShape{Zone: zone}})
		}
		keeper, err := members.New(members.Group{ID: "db", Membership: members.Quorum})
		require.NoError(t, err)
		f := &fleet{cluster: &cluster{t: t, fake: cloud}}
		f.Controller, err = provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: cloud}},
			Shape:   provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{db}}}))
		require.NoError(t, err)
		f.page = HandlerWith(f.Controller, Retire)
		defer f.run()()
		elapse(10 * time.Minute)
		hasRoom.Store(true)
		elapse(time.Hour)
		require.Equal(t, badge{"needs attention", 1}, f.badge())
		require.Contains(t, f.attention(), "The quorum db has its majority in the zone a (db-0, db-2)")

		f.post("/retire?id=db-2") // as the text advises
		elapse(time.Hour)
		require.Equal(t, badge{"converged", 0}, f.badge(), f.attention())
	})
}

func TestAQuorumThatIsMeantToStayInOneZoneNeedsNoAttention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := group("db", 3)
		db.Shape.Zone, db.Capacity.Spread = "a", true
		for _, size := range []string{"small", "medium", "large"} {
			db.Capacity.Alternatives = append(db.Capacity.Alternatives, provisioning.Alternative{Name: size, Shape: provisioning.NodeShape{InstanceType: size}})
		}
		keeper, err := members.New(members.Group{ID: "db", Membership: members.Quorum})
		require.NoError(t, err)
		f := &fleet{cluster: &cluster{t: t, fake: fakebackend.New(fakebackend.Config{DistinctAddresses: true})}}
		f.Controller, err = provisioning.NewController(keeper.Configure(provisioning.ControllerConfig{
			Backend: fakebackend.Checker{Drainer: fakebackend.Drainer{Backend: f.fake}},
			Shape:   provisioning.ClusterShape{RunID: "run", Groups: []provisioning.NodeGroupSpec{db}}}))
		require.NoError(t, err)
		f.page = Handler(f.Controller)
		defer f.run()()
		elapse(5 * time.Minute)
		require.Equal(t, badge{"converged", 0}, f.badge(), f.attention())
	})
}
