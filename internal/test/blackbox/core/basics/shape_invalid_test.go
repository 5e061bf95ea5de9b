package basics_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/sim/trace"
	"github.com/swactor/provisioning/internal/test/verify"
)

// ivFault is a fault that can be added to a shape at a given place.
type ivFault struct {
	name  string
	field string
	// do adds the fault. It returns where the error must locate it: the group
	// and its position, or "" and -1 for the shape itself.
	do func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int)
	// whole: the fault occurs once in a shape, at any place.
	whole bool
	// hosts: only the configured ValidateGroup finds the fault.
	hosts bool
}

// ivMaxNodes is the MaxNodes of the drivers in these tests.
const ivMaxNodes = 40

func ivFaults() []ivFault {
	var faults []ivFault
	inGroup := func(name, field string, do func(g *provisioning.NodeGroupSpec)) {
		faults = append(faults, ivFault{name: name, field: field, do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
			do(&s.Groups[i])
			return s.Groups[i].GroupID, i
		}})
	}
	inGroup("of another run", "runId", func(g *provisioning.NodeGroupSpec) { g.RunID = "another" })
	inGroup("of a run with a prefix", "runId", func(g *provisioning.NodeGroupSpec) { g.RunID = "run-1" })
	for name, id := range map[string]string{"empty": "", "too long": strings.Repeat("g", provisioning.MaxIDLength+1), "with a slash": "a/b",
		"with a line break": "a\nb", "with a null": "a\x00", "with a delete": "a\x7f", "with a C1 control": "a\u0085b", "not UTF-8": "a\xff"} {
		inGroup("name "+name, "groupId", func(g *provisioning.NodeGroupSpec) { g.GroupID = provisioning.NodeGroupID(id) })
	}
	inGroup("count -1", "count", func(g *provisioning.NodeGroupSpec) { g.Count = -1 })
	inGroup("smallest count", "count", func(g *provisioning.NodeGroupSpec) { g.Count = math.MinInt })
	inGroup("except -1", "except", func(g *provisioning.NodeGroupSpec) { g.Except = []int{-1} })
	inGroup("except twice", "except", func(g *provisioning.NodeGroupSpec) { g.Except = []int{0, 0} })
	inGroup("disk -1", "shape.diskGB", func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = -1 })
	inGroup("smallest disk", "shape.diskGB", func(g *provisioning.NodeGroupSpec) { g.Shape.DiskGB = math.MinInt64 })
	for name, value := range map[string]float64{"NaN": math.NaN(), "infinite": math.Inf(1), "minus infinite": math.Inf(-1)} {
		inGroup("GPU memory "+name, "shape.minGPURAMMB", func(g *provisioning.NodeGroupSpec) { g.Shape.MinGPURAMMB = &value })
		inGroup("mbps down "+name, "shape.minDownMbps", func(g *provisioning.NodeGroupSpec) { g.Shape.MinDownMbps = &value })
		inGroup("mbps up "+name, "shape.minUpMbps", func(g *provisioning.NodeGroupSpec) { g.Shape.MinUpMbps = &value })
		inGroup("price "+name, "shape.maxPricePerHour", func(g *provisioning.NodeGroupSpec) { g.Shape.MaxPricePerHour = &value })
		inGroup("reliability "+name, "shape.minReliability", func(g *provisioning.NodeGroupSpec) { g.Shape.MinReliability = &value })
	}
	inGroup("unknown to ValidateGroup", "provider", func(g *provisioning.NodeGroupSpec) { g.Provider = "unknown" })
	faults[len(faults)-1].hosts = true
	faults = append(faults, ivFault{name: "twice", field: "groupId", do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
		again := s.Groups[i]
		again.Count = 0
		s.Groups = append(s.Groups, again)
		return again.GroupID, len(s.Groups) - 1
	}})
	for _, c := range []struct {
		name string
		more func(total int) int
	}{
		{"one slot too many", func(total int) int { return ivMaxNodes + 1 - total }},
		{"the largest count", func(int) int { return math.MaxInt }},
	} {
		faults = append(faults, ivFault{name: c.name, field: "groups", whole: true, do: func(s *provisioning.ClusterShape, i int) (provisioning.NodeGroupID, int) {
			total := 0
			for j, g := range s.Groups {
				if j != i {
					total += g.Count
				}
			}
			s.Groups[i].Count = c.more(total)
			return "", -1
		}})
	}
	faults = append(faults, ivFault{name: "the last generation", field: "generation", whole: true, do: func(s *provisioning.ClusterShape, _ int) (provisioning.NodeGroupID, int) {
		s.Generation = math.MaxUint64
		return "", -1
	}})
	slices.SortFunc(faults, func(a, b ivFault) int { return strings.Compare(a.name, b.name) })
	return faults
}

// ivBase is a valid shape with its name.
type ivBase struct {
	name   string
	groups []provisioning.NodeGroupSpec
}

// ivBases returns the shapes to which faults are added.
func ivBases() []ivBase {
	return []ivBase{
		{"one group", []provisioning.NodeGroupSpec{rsGroup("w", 1)}},
		{"three groups", []provisioning.NodeGroupSpec{rsGroup("w", 2), rsGroup("x", 1), rsGroup("a", 1)}},
		{"many slots, an empty group", []provisioning.NodeGroupSpec{rsGroup("x", 0), rsGroup("w", 4), rsGroup("w-1", 2)}},
	}
}

// ivShape is a shape with its expected faults.
type ivShape struct {
	name   string
	shape  provisioning.ClusterShape
	faults []provisioning.ShapeFault // without their problem texts
	hosts  bool
}

// ivGeneration is the generation of the invalid shapes, except for those with an
// invalid generation.
const ivGeneration = 2

// ivCorpus returns every fault at every place of every base, and every two
// neighbors in the table at two places.
func ivCorpus() []ivShape {
	var corpus []ivShape
	for _, base := range ivBases() {
		add := func(name string, places []int, faults ...ivFault) {
			s := ivShape{name: base.name + ", " + name, shape: provisioning.ClusterShape{RunID: "run", Generation: ivGeneration, Groups: slices.Clone(base.groups)}}
			for k, f := range faults {
				group, place := f.do(&s.shape, places[k])
				s.faults = append(s.faults, provisioning.ShapeFault{Group: group, Position: place, Field: f.field})
				s.hosts = s.hosts || f.hosts
			}
			corpus = append(corpus, s)
		}
		faults := ivFaults()
		for k, f := range faults {
			for i := range base.groups {
				add(fmt.Sprintf("%s at %d", f.name, i), []int{i}, f)
				if f.whole && f.field == "generation" {
					break
				}
			}
			if next := faults[(k+1)%len(faults)]; len(base.groups) > 1 && !f.whole && !next.whole {
				add(f.name+" and "+next.name, []int{0, len(base.groups) - 1}, f, next)
			}
		}
	}
	return corpus
}

func ivConfig() provisioning.Config {
	return provisioning.Config{MaxNodes: ivMaxNodes, ValidateGroup: func(g provisioning.NodeGroupSpec) []provisioning.ShapeFault {
		if g.Provider == "unknown" {
			return []provisioning.ShapeFault{{Field: "provider", Problem: "is not known"}}
		}
		return nil
	}}
}

// found checks that the error has exactly these faults, in any order, each with
// a problem, and that its text names them.
func (s *ivShape) found(t *testing.T, err error) {
	var refusal *provisioning.ShapeError
	require.ErrorAs(t, err, &refusal)
	require.ErrorIs(t, err, provisioning.ErrInvalidShape)
	var faults []provisioning.ShapeFault
	for _, f := range refusal.Faults {
		require.NotEmpty(t, f.Problem)
		require.Contains(t, err.Error(), f.String())
		if f.Position >= 0 {
			require.Contains(t, f.String(), fmt.Sprintf("group %q (groups[%d]) %s", f.Group, f.Position, f.Field))
		}
		f.Problem = ""
		faults = append(faults, f)
	}
	require.ElementsMatch(t, s.faults, faults)
}

// TestEveryInvalidShapeIsRefused offers every shape of the corpus to a driver
// that is at work. Nothing may change. The driver must then converge to its
// current shape, and to a valid one with the refused generation.
func TestEveryInvalidShapeIsRefused(t *testing.T) {
	verify.Slow(t)
	verify.NotWithRace(t)
	corpus := ivCorpus()
	first := []provisioning.NodeGroupSpec{rsGroup("w", 3), rsGroup("x", 2)}
	next := ivBases()[1]
	for _, s := range corpus {
		t.Run(s.name, func(t *testing.T) {
			_, err := provisioning.NewClusterDriver(s.shape, ivConfig())
			s.found(t, err)
			if !s.hosts && s.shape.Generation == ivGeneration && !strings.Contains(s.name, "one slot too many") {
				s.found(t, s.shape.Validate())
				_, err := provisioning.Expand(s.shape)
				s.found(t, err)
			}

			world := newSteppedWorld(t, ivConfig(), first...)
			driver := world.driver
			world.fake.Script("w-0", provisioning.CreateLease, fakebackend.Hang())
			world.fake.Script("w-1", provisioning.CreateLease, fakebackend.Rejected())
			world.fake.Script("x-0", provisioning.CreateLease, fakebackend.DoneAmbiguous())
			world.drive()
			known := func() []any {
				at, stored := driver.RequeueAt()
				e := driver.ExplainCluster(world.fake.Now())
				return []any{trace.JSON(driver.Snapshot()), at, stored, e.Ready, e.Desired, driver.Generation(), e.Observed, driver.Converged(1), driver.Plan(world.fake.Now())}
			}
			before, effects := known(), driver.Stats().Dispatched
			s.found(t, driver.UpdateDesired(context.Background(), s.shape))
			require.Equal(t, before, known())
			ran, err := driver.DriveNext(world.fake.Now(), world)
			require.NoError(t, err)
			require.False(t, ran, "a refused shape queues no pass")
			driver.Trigger()
			world.drive()
			require.Equal(t, before, known(), "a pass later")
			require.Equal(t, effects, driver.Stats().Dispatched)

			require.NoError(t, world.fake.Release("w-0", provisioning.CreateLease, fakebackend.OK()))
			world.converge()
			world.holds(first...)
			world.update(next.groups...)
			world.converge()
			world.holds(next.groups...)
		})
	}
	verify.AtLeast(t, "invalid shapes refused, with nothing changed", len(corpus), 200)
}

// TestRefusedBeforeTheShapeIsLookedAt: for a shape of another run or with an old
// generation, no other fault is reported.
func TestRefusedBeforeTheShapeIsLookedAt(t *testing.T) {
	for _, s := range ivCorpus() {
		for _, c := range []struct {
			want   error
			change func(*provisioning.ClusterShape)
		}{
			{provisioning.ErrRunChanged, func(s *provisioning.ClusterShape) { s.RunID = "another" }},
			{provisioning.ErrGenerationRegressed, func(s *provisioning.ClusterShape) { s.Generation = 4 }},
		} {
			driver, err := provisioning.NewClusterDriver(provisioning.ClusterShape{RunID: "run", Generation: 5}, ivConfig())
			require.NoError(t, err)
			before := trace.JSON(driver.Snapshot())
			shape := s.shape
			c.change(&shape)
			err = driver.UpdateDesired(context.Background(), shape)
			require.ErrorIs(t, err, c.want, s.name)
			require.False(t, errors.Is(err, provisioning.ErrInvalidShape), s.name)
			require.Equal(t, before, trace.JSON(driver.Snapshot()))
			require.Equal(t, uint64(5), driver.Generation())
		}
	}
}
