package provisioning

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// shapeOf returns a valid shape of run "r" with these groups.
func shapeOf(generation uint64, groups ...NodeGroupSpec) ClusterShape {
	return ClusterShape{RunID: "r", Generation: generation, Groups: groups}
}

func groupOf(id NodeGroupID, count int) NodeGroupSpec {
	return NodeGroupSpec{GroupID: id, Count: count, Shape: NodeShape{Image: "v1"}}
}

func mustExpand(t require.TestingT, shape ClusterShape) *Desired {
	d, err := Expand(shape)
	require.NoError(t, err)
	return d
}

func TestExpandedSpec(t *testing.T) {
	group := filled[NodeGroupSpec](t)
	group.RunID, group.GroupID, group.Count, group.Except = "", "w", 2, nil
	specs := slices.Collect(mustExpand(t, shapeOf(1, group)).All())
	require.Equal(t, LogicalNodeSpec{
		RunID: "r", GroupID: "w", Index: 1, Node: "w-1",
		Role: group.Role, Provider: group.Provider, Shape: group.Shape, Boot: group.Boot,
		SwarmJoin: SwarmJoinSpec{OrchSwactorAddr: "text", JoinTokenRef: "text", ExpectedLogicalNodeID: "w-1"},
	}, specs[1])
}

func TestWants(t *testing.T) {
	d := mustExpand(t, shapeOf(1, groupOf("w", 2), groupOf("z", 0)))
	for _, index := range []int{0, 1} {
		require.Same(t, d.groups[0].template, d.group("w").finalSpec(index))
	}
	for _, index := range []int{math.MinInt, -1, 2, math.MaxInt} {
		require.Nil(t, d.group("w").finalSpec(index), "%d", index)
	}
	require.Nil(t, d.group("z").finalSpec(0))
	for _, id := range []NodeGroupID{"", "a", "x", "zz"} {
		require.Nil(t, d.group(id))
		require.Nil(t, d.group(id).finalSpec(0))
	}
}

// The caller may modify a shape after Expand.
func TestExpandCopies(t *testing.T) {
	group := filled[NodeGroupSpec](t)
	group.RunID, group.GroupID, group.Except = "r", "w", []int{0, 2}
	shape := shapeOf(1, group)
	d := mustExpand(t, shape)
	before := mustJSON(t, slices.Collect(d.All()))

	walkLeaves(t, reflect.ValueOf(&shape.Groups[0]).Elem(), "group", func(path string) {
		require.Equal(t, before, mustJSON(t, slices.Collect(d.All())), "%s is shared with the caller", path)
	})
}

func mustJSON(t require.TestingT, v any) string {
	text, err := json.Marshal(v)
	require.NoError(t, err)
	return string(text)
}

func TestNonFiniteAndHugeShapes(t *testing.T) {
	t.Run("floats", func(t *testing.T) {
		// The test uses reflection to include float fields that are added
		// later.
		fields := 0
		for field := range reflect.TypeFor[NodeShape]().Fields() {
			if field.Type != reflect.TypeFor[*float64]() {
				continue
			}
			fields++
			for _, value := range []float64{math.NaN(), math.Inf(1), math.Inf(-1)} {
				bad, good := groupOf("bad", 1), groupOf("good", 1)
				reflect.ValueOf(&bad.Shape).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(&value))
				refusal, ok := errors.AsType[*ShapeError](shapeOf(1, good, bad).Validate())
				require.True(t, ok, "%s = %v passed", field.Name, value)
				require.Equal(t, []ShapeFault{{"bad", 1, "shape." + jsonName(field), fmt.Sprintf("is %v, must be a finite number", value)}}, refusal.Faults)
			}
			for _, value := range []float64{0, math.Copysign(0, -1), -1, math.MaxFloat64, math.SmallestNonzeroFloat64} {
				good := groupOf("good", 1)
				reflect.ValueOf(&good.Shape).Elem().FieldByIndex(field.Index).Set(reflect.ValueOf(&value))
				require.NoError(t, shapeOf(1, good).Validate())
			}
		}
		require.Equal(t, len((&NodeShape{}).floats()), fields)
	})

	tooMany := []ShapeFault{{"", -1, "groups", fmt.Sprintf("hold more than %d slots in all", DefaultMaxNodes)}}
	for _, c := range []struct {
		name   string
		counts []int
		passes bool
	}{
		{"exactly the limit", []int{DefaultMaxNodes}, true},
		{"exactly the limit in two", []int{DefaultMaxNodes - 1, 1}, true},
		{"one more", []int{DefaultMaxNodes + 1}, false},
		{"one more in two", []int{DefaultMaxNodes, 1}, false},
		{"one more, larger last", []int{1, DefaultMaxNodes}, false},
		{"the largest int", []int{math.MaxInt}, false},
		{"a sum that overflows to the smallest int", []int{1, math.MaxInt}, false},
		{"a sum that overflows to -2", []int{math.MaxInt, math.MaxInt}, false},
		{"a sum that overflows to 1", []int{math.MaxInt, math.MaxInt, 3}, false},
		{"a small group after a huge one", []int{math.MaxInt, 0, 5}, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			var groups []NodeGroupSpec
			for i, count := range c.counts {
				groups = append(groups, groupOf(NodeGroupID(fmt.Sprint("g", i)), count))
			}
			shape := shapeOf(1, groups...)
			var d *Desired
			var err error
			bytes := bytesAllocated(func() { d, err = Expand(shape) })
			// One byte per slot would exceed this limit. Expanding a few groups
			// takes a few kilobytes.
			require.Less(t, bytes, uint64(DefaultMaxNodes/4))
			if c.passes {
				require.NoError(t, err)
				require.Equal(t, DefaultMaxNodes, d.Len())
				return
			}
			refusal, ok := errors.AsType[*ShapeError](err)
			require.True(t, ok)
			require.Equal(t, tooMany, refusal.Faults)
			require.Nil(t, d)
		})
	}

	t.Run("a limit of one's own", func(t *testing.T) {
		_, err := expand(shapeOf(1, groupOf("a", 2), groupOf("b", 1)), 3)
		require.NoError(t, err)
		_, err = expand(shapeOf(1, groupOf("a", 2), groupOf("b", 2)), 3)
		require.ErrorContains(t, err, "hold more than 3 slots in all")
	})
}

func jsonName(field reflect.StructField) string {
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	return name
}

func bytesAllocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// Errors are checked in a fixed order (G9).
func TestSucceedOrder(t *testing.T) {
	accepted := mustExpand(t, shapeOf(5, groupOf("w", 1)))
	other := groupOf("w", 2)
	invalid := groupOf("", -1)
	for _, c := range []struct {
		name  string
		shape ClusterShape
		want  error
	}{
		{"the same again", shapeOf(5, groupOf("w", 1)), nil},
		{"the same, higher", shapeOf(6, groupOf("w", 1)), nil},
		{"changed, higher", shapeOf(6, other), nil},
		{"changed, much higher", shapeOf(math.MaxUint64-1, other), nil},
		{"the last, for nothing", shapeOf(math.MaxUint64), nil},
		{"the last, for something", shapeOf(math.MaxUint64, other), ErrInvalidShape},
		{"another run, higher", ClusterShape{RunID: "q", Generation: 6, Groups: []NodeGroupSpec{other}}, ErrRunChanged},
		{"another run, lower, invalid", ClusterShape{RunID: "q", Generation: 4, Groups: []NodeGroupSpec{invalid}}, ErrRunChanged},
		{"no run, generation 0", ClusterShape{}, ErrRunChanged},
		{"lower, same content", shapeOf(4, groupOf("w", 1)), ErrGenerationRegressed},
		{"lower, invalid", shapeOf(4, invalid), ErrGenerationRegressed},
		{"generation 0, same content", shapeOf(0, groupOf("w", 1)), nil},
		{"generation 0, changed", shapeOf(0, other), nil},
		{"generation 0, invalid", shapeOf(0, invalid), ErrInvalidShape},
		{"same generation, invalid", shapeOf(5, invalid), ErrInvalidShape},
		{"higher, invalid", shapeOf(6, invalid), ErrInvalidShape},
		{"same generation, too many", shapeOf(5, groupOf("w", 9)), ErrInvalidShape},
		{"same generation, changed", shapeOf(5, other), ErrGenerationReused},
		{"same generation, nothing left", shapeOf(5), ErrGenerationReused},
	} {
		t.Run(c.name, func(t *testing.T) {
			next, err := accepted.expandSuccessor(c.shape, 8)
			for _, class := range []error{ErrRunChanged, ErrGenerationRegressed, ErrInvalidShape, ErrGenerationReused} {
				require.Equal(t, class == c.want, errors.Is(err, class), "%v: %v", class, err)
			}
			if c.want == nil {
				require.NoError(t, err)
				require.True(t, c.shape.Generation == 0 || c.shape.Generation == next.Generation())
				return
			}
			require.Nil(t, next)
			require.True(t, strings.HasPrefix(err.Error(), "provisioning: "), err.Error())
			require.Equal(t, mustExpand(t, shapeOf(5, groupOf("w", 1))), accepted, "a refusal changes nothing")
		})
	}
}

func TestContentIsGroupsByName(t *testing.T) {
	a, b := groupOf("a", 1), groupOf("b", 2)
	b.Role = "role"
	accepted := mustExpand(t, shapeOf(1, a, b))
	inherited := a
	inherited.RunID = "r"
	for _, same := range []ClusterShape{shapeOf(1, b, a), shapeOf(1, inherited, b)} {
		next, err := accepted.expandSuccessor(same, DefaultMaxNodes)
		require.NoError(t, err)
		require.Equal(t, accepted.digest, next.digest)
	}
	swapped, other := groupOf("a", 2), groupOf("b", 1)
	swapped.Role = "role"
	for _, changed := range []ClusterShape{shapeOf(1, swapped, other), shapeOf(1, a), shapeOf(1, a, b, groupOf("c", 0))} {
		_, err := accepted.expandSuccessor(changed, DefaultMaxNodes)
		require.ErrorIs(t, err, ErrGenerationReused)
	}
}

// An unchanged template keeps its pointer, so that comparing specs is cheap.
func TestSucceedKeepsUnchangedTemplates(t *testing.T) {
	first := mustExpand(t, shapeOf(1, groupOf("a", 1), groupOf("b", 1)))
	changed := groupOf("b", 1)
	changed.Shape.Image = "v2"
	second, err := first.expandSuccessor(shapeOf(2, groupOf("c", 1), changed, groupOf("a", 5)), DefaultMaxNodes)
	require.NoError(t, err)
	require.Same(t, first.group("a").template, second.group("a").template, "a count is no drift")
	require.NotSame(t, first.group("b").template, second.group("b").template)
	require.False(t, sameTemplate(first.group("b").template, second.group("b").template))
	require.Nil(t, first.group("c"))
	require.Equal(t, 1, first.group("a").count, "the predecessor is immutable")
}

func TestSameTemplate(t *testing.T) {
	a, b, c := newTemplate("r", groupOf("a", 1)), newTemplate("r", groupOf("a", 2)), newTemplate("q", groupOf("a", 1))
	require.True(t, sameTemplate(nil, nil))
	require.True(t, sameTemplate(a, a))
	require.True(t, sameTemplate(a, b))
	require.False(t, sameTemplate(a, c))
	require.False(t, sameTemplate(a, nil))
	require.False(t, sameTemplate(nil, a))
}

func TestCanonicalEquality(t *testing.T) {
	zero, negative := 0.0, math.Copysign(0, -1)
	pairs := []struct {
		why  string
		a, b func(*NodeGroupSpec)
	}{
		{"nil and empty labels", func(g *NodeGroupSpec) {}, func(g *NodeGroupSpec) { g.Shape.ProviderLabels = map[string]string{} }},
		{"nil and empty env", func(g *NodeGroupSpec) {}, func(g *NodeGroupSpec) { g.Boot.Env = map[string]string{} }},
		{"nil and empty lists", func(g *NodeGroupSpec) {}, func(g *NodeGroupSpec) {
			g.Boot.VerifyCommands, g.Boot.StdoutSources, g.Boot.StderrSources, g.Boot.Args = []string{}, []string{}, []string{}, []string{}
		}},
		{"nil and empty mounts", func(g *NodeGroupSpec) {}, func(g *NodeGroupSpec) { g.Boot.Mounts = []Mount{} }},
		{"-0 and 0", func(g *NodeGroupSpec) { g.Shape.MinUpMbps, g.Shape.MinReliability = &zero, &zero },
			func(g *NodeGroupSpec) { g.Shape.MinUpMbps, g.Shape.MinReliability = &negative, &negative }},
		{"spare capacity", func(g *NodeGroupSpec) { g.Boot.Args = []string{"a"} },
			func(g *NodeGroupSpec) { g.Boot.Args = append(make([]string, 0, 9), "a") }},
		{"order of a map", func(g *NodeGroupSpec) { g.Boot.Env = numbered(0, 50, 1) }, func(g *NodeGroupSpec) { g.Boot.Env = numbered(49, -1, -1) }},
	}
	for _, p := range pairs {
		a, b := groupOf("w", 1), groupOf("w", 1)
		p.a(&a)
		p.b(&b)
		expandedA, expandedB := mustExpand(t, shapeOf(1, a)), mustExpand(t, shapeOf(1, b))
		_, err := expandedA.expandSuccessor(shapeOf(1, b), DefaultMaxNodes)
		require.NoError(t, err, p.why)
		require.True(t, sameTemplate(expandedA.group("w").template, expandedB.group("w").template), p.why)
		for specA := range expandedA.All() {
			for specB := range expandedB.All() {
				require.True(t, specA.Equal(specB), p.why)
			}
		}
	}
}

func numbered(from, to, step int) map[string]string {
	m := make(map[string]string)
	for i := from; i != to; i += step {
		m[fmt.Sprint("key", i)] = fmt.Sprint(i)
	}
	return m
}

// Adjacent fields have different hashes when text moves between them, and an
// absent number differs from zero.
func TestNeighboursDoNotRunTogether(t *testing.T) {
	zero, one := 0.0, 1.0
	changes := map[string]func(*NodeGroupSpec){
		"image ab":          func(g *NodeGroupSpec) { g.Shape.Image = "ab" },
		"image a, gpu b":    func(g *NodeGroupSpec) { g.Shape.Image, g.Shape.GPUName = "a", "b" },
		"role ab":           func(g *NodeGroupSpec) { g.Role = "ab" },
		"role a provider b": func(g *NodeGroupSpec) { g.Role, g.Provider = "a", "b" },
		"one argument":      func(g *NodeGroupSpec) { g.Boot.Args = []string{"a b"} },
		"two arguments":     func(g *NodeGroupSpec) { g.Boot.Args = []string{"a", "b"} },
		"swapped":           func(g *NodeGroupSpec) { g.Boot.Args = []string{"b", "a"} },
		"an empty argument": func(g *NodeGroupSpec) { g.Boot.Args = []string{""} },
		"stdout a":          func(g *NodeGroupSpec) { g.Boot.StdoutSources = []string{"a"} },
		"stderr a":          func(g *NodeGroupSpec) { g.Boot.StderrSources = []string{"a"} },
		"verify a":          func(g *NodeGroupSpec) { g.Boot.VerifyCommands = []string{"a"} },
		"env a=b":           func(g *NodeGroupSpec) { g.Boot.Env = map[string]string{"a": "b"} },
		"env b=a":           func(g *NodeGroupSpec) { g.Boot.Env = map[string]string{"b": "a"} },
		"env ab=":           func(g *NodeGroupSpec) { g.Boot.Env = map[string]string{"ab": ""} },
		"labels a=b":        func(g *NodeGroupSpec) { g.Shape.ProviderLabels = map[string]string{"a": "b"} },
		"no number":         func(g *NodeGroupSpec) {},
		"gpu 0":             func(g *NodeGroupSpec) { g.Shape.MinGPURAMMB = &zero },
		"gpu 1":             func(g *NodeGroupSpec) { g.Shape.MinGPURAMMB = &one },
		"down 0":            func(g *NodeGroupSpec) { g.Shape.MinDownMbps = &zero },
		"up 0":              func(g *NodeGroupSpec) { g.Shape.MinUpMbps = &zero },
		"reliability 0":     func(g *NodeGroupSpec) { g.Shape.MinReliability = &zero },
		"price 0":           func(g *NodeGroupSpec) { g.Shape.MaxPricePerHour = &zero },
		"type a":            func(g *NodeGroupSpec) { g.Shape.InstanceType = "a" },
		"zone a":            func(g *NodeGroupSpec) { g.Shape.Zone = "a" },
		"region a":          func(g *NodeGroupSpec) { g.Shape.Region = "a" },
		"interruptible":     func(g *NodeGroupSpec) { g.Shape.Interruptible = true },
		"mount":             func(g *NodeGroupSpec) { g.Boot.Mounts = []Mount{{Source: "a", Target: "b"}} },
		"mount read-only":   func(g *NodeGroupSpec) { g.Boot.Mounts = []Mount{{Source: "a", Target: "b", ReadOnly: true}} },
	}
	byDigest := make(map[[32]byte]string)
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		g := NodeGroupSpec{GroupID: "w"}
		changes[name](&g)
		digest := newTemplate("r", g).digest
		require.Empty(t, byDigest[digest], "%s is taken for it", name)
		byDigest[digest] = name
	}
}

// The digest covers every field. The test uses reflection, so it fails for a
// new field that is not hashed.
func TestEveryFieldIsDrift(t *testing.T) {
	t.Run("spec", func(t *testing.T) {
		base, spec := filled[LogicalNodeSpec](t), filled[LogicalNodeSpec](t)
		require.True(t, spec.Equal(base))
		walkLeaves(t, reflect.ValueOf(&spec).Elem(), "spec", func(path string) {
			require.False(t, spec.Equal(base), "a change of %s is no drift", path)
			require.False(t, base.Equal(spec), "a change of %s is no drift", path)
		})
		require.True(t, spec.Equal(base), "the walk puts everything back")
	})

	t.Run("group", func(t *testing.T) {
		group := filled[NodeGroupSpec](t)
		group.Except = []int{0, 2}
		accepted := mustExpand(t, ClusterShape{RunID: group.RunID, Generation: 1, Groups: []NodeGroupSpec{group}})
		visited := 0
		walkLeaves(t, reflect.ValueOf(&group).Elem(), "group", func(path string) {
			visited++
			shape := ClusterShape{RunID: accepted.run, Generation: 1, Groups: []NodeGroupSpec{group}}
			next, err := accepted.expandSuccessor(shape, DefaultMaxNodes)
			require.Nil(t, next)
			if slices.Contains([]string{"group.RunID", "group.Except longer", "group.Except swapped", "group.Capacity.Together"}, path) {
				require.ErrorIs(t, err, ErrInvalidShape)
				return
			}
			require.ErrorIs(t, err, ErrGenerationReused, "a change of %s is no change of content", path)

			shape.Generation = 2
			next, err = accepted.expandSuccessor(shape, DefaultMaxNodes)
			require.NoError(t, err)
			drift := !sameTemplate(accepted.groups[0].template, next.groups[0].template)
			require.Equal(t, path != "group.Count" && !strings.HasPrefix(path, "group.Except") && !strings.HasPrefix(path, "group.Rollout.") &&
				!strings.HasPrefix(path, "group.Health.") && !strings.HasPrefix(path, "group.Capacity."), drift, path)
		})
		require.Greater(t, visited, 40)
	})
}

// TestEveryFieldIsDrift cannot set Together, because that excludes other fields.
func TestTogetherIsPartOfAShape(t *testing.T) {
	group := groupOf("w", 1)
	group.Capacity.KeepStandIns, group.Rollout.Surge = true, 1
	accepted := mustExpand(t, shapeOf(1, group))
	group.Capacity.Together = true
	_, err := accepted.expandSuccessor(shapeOf(1, group), DefaultMaxNodes)
	require.ErrorIs(t, err, ErrGenerationReused)

	next, err := accepted.expandSuccessor(shapeOf(2, group), DefaultMaxNodes)
	require.NoError(t, err)
	require.True(t, sameTemplate(accepted.groups[0].template, next.groups[0].template), "it replaces no node")
	require.Equal(t, shapeOf(2, group), next.shape())
}

// Desired.shape returns a copy of the shape that was expanded.
func TestShapeIsACopy(t *testing.T) {
	group := filled[NodeGroupSpec](t)
	group.Except = []int{0, 2}
	given := ClusterShape{RunID: group.RunID, Generation: 7, Groups: []NodeGroupSpec{group}}
	d := mustExpand(t, given)
	given.Groups[0] = filled[NodeGroupSpec](t)
	given.Groups[0].RunID, given.Groups[0].Except = "", []int{0, 2} // the run is that of the shape
	for _, caller := range []ClusterShape{{Groups: []NodeGroupSpec{group}}, d.shape()} {
		require.Equal(t, given, d.shape())
		walkLeaves(t, reflect.ValueOf(&caller.Groups[0]).Elem(), "group", func(path string) {
			require.Equal(t, given, d.shape(), path)
		})
	}
	require.Empty(t, mustExpand(t, ClusterShape{RunID: "r"}).shape().Groups)
}

// filled returns a value in which every field is set, including nested ones.
func filled[T any](t *testing.T) T {
	var v T
	fill(t, reflect.ValueOf(&v).Elem())
	return v
}

func fill(t *testing.T, v reflect.Value) {
	if v.Type() == reflect.TypeFor[[]Alternative]() { // these tests are about one spec; internal/test/blackbox/core/capacity tests lists
		return
	}
	if v.Type() == reflect.TypeFor[Health]() {
		defer v.FieldByName("MaxAgeSeconds").SetInt(60) // well above MinReadySeconds
	}
	if v.Type() == reflect.TypeFor[Capacity]() {
		defer v.FieldByName("Together").SetBool(false) // it excludes Spread; see TestTogetherIsPartOfAShape
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(3)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(3)
	case reflect.Float64:
		v.SetFloat(0.5)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		fill(t, v.Index(0))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(t, key)
		fill(t, value)
		v.SetMapIndex(key, value)
	case reflect.Struct:
		if at, ok := v.Addr().Interface().(*time.Time); ok {
			*at = time.Unix(3, 3).UTC()
			return
		}
		for field, value := range v.Fields() {
			require.True(t, field.IsExported(), "%v.%s cannot be compared from outside", v.Type(), field.Name)
			fill(t, value)
		}
	default:
		t.Fatalf("a field of kind %v: teach fill and walkLeaves about it", v.Kind())
	}
}

// walkLeaves changes one field of v at a time, calls visit, and restores the
// field. All fields of v must be set.
func walkLeaves(t *testing.T, v reflect.Value, path string, visit func(path string)) {
	if v.Type() == reflect.TypeFor[[]Alternative]() { // see fill
		return
	}
	change := func(to reflect.Value, path string) {
		old := reflect.New(v.Type()).Elem()
		old.Set(v)
		v.Set(to.Convert(v.Type()))
		visit(path)
		v.Set(old)
	}
	switch v.Kind() {
	case reflect.String:
		change(reflect.ValueOf(v.String()+"x"), path)
	case reflect.Bool:
		change(reflect.ValueOf(!v.Bool()), path)
	case reflect.Int, reflect.Int64:
		change(reflect.ValueOf(v.Int()+1), path)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		change(reflect.ValueOf(v.Uint()-1), path)
	case reflect.Float64:
		change(reflect.ValueOf(v.Float()/2), path)
	case reflect.Pointer:
		walkLeaves(t, v.Elem(), path, visit)
		change(reflect.Zero(v.Type()), path+" = nil")
	case reflect.Slice:
		walkLeaves(t, v.Index(0), path+"[0]", visit)
		change(reflect.Zero(v.Type()), path+" = nil")
		change(v.Slice(0, 1), path+" shorter")
		change(reflect.Append(v, v.Index(0)), path+" longer")
		swapped := reflect.MakeSlice(v.Type(), 2, 2)
		swapped.Index(0).Set(v.Index(1))
		swapped.Index(1).Set(v.Index(0))
		change(swapped, path+" swapped")
	case reflect.Map:
		key := v.MapKeys()[0]
		old, other := v.MapIndex(key), reflect.New(v.Type().Elem()).Elem()
		change(reflect.Zero(v.Type()), path+" = nil")
		v.SetMapIndex(key, other)
		visit(path + " other value")
		v.SetMapIndex(key, reflect.Value{})
		v.SetMapIndex(reflect.New(v.Type().Key()).Elem(), old)
		visit(path + " other key")
		v.SetMapIndex(key, old)
		visit(path + " one more")
		v.SetMapIndex(reflect.New(v.Type().Key()).Elem(), reflect.Value{})
	case reflect.Struct:
		if at, ok := v.Interface().(time.Time); ok {
			change(reflect.ValueOf(at.Add(1)), path)
			return
		}
		for field, value := range v.Fields() {
			walkLeaves(t, value, path+"."+field.Name, visit)
		}
	default:
		t.Fatalf("%s is of kind %v: teach fill and walkLeaves about it", path, v.Kind())
	}
}

// walkLeaves visits every field and leaves v unchanged.
func TestWalkLeavesSeesEverything(t *testing.T) {
	type inner struct{ Text string }
	type outer struct {
		Flag  bool
		Inner inner
		List  []inner
		Map   map[string]string
		Ptr   *float64
	}
	v := filled[outer](t)
	var paths []string
	walkLeaves(t, reflect.ValueOf(&v).Elem(), "v", func(path string) {
		require.NotEqual(t, filled[outer](t), v, "%s changed nothing", path)
		paths = append(paths, path)
	})
	require.Equal(t, filled[outer](t), v)
	require.Equal(t, []string{
		"v.Flag", "v.Inner.Text", "v.List[0].Text", "v.List = nil", "v.List shorter", "v.List longer", "v.List swapped",
		"v.Map = nil", "v.Map other value", "v.Map other key", "v.Map one more", "v.Ptr", "v.Ptr = nil",
	}, paths)
}

// drawLooseShape draws shapes of which about half are valid: each field has a
// few invalid values among many valid ones.
func drawLooseShape(t *rapid.T) ClusterShape {
	run := mostly([]string{"r", "w", "ä"}, 30, []string{"", "a/b"})
	group := mostly([]string{"r", "w", "w-1", "w-w", "ä", "a b", "w-10", "1"}, 12, []string{"", "a/b", "\n", "\xff"})
	float := mostly([]*float64{nil, new(0.0), new(math.Copysign(0, -1)), new(1.5)}, 12, []*float64{new(math.Inf(1)), new(math.NaN())})
	count := mostly([]int{0, 1, 2, 11, 3}, 12, []int{-1, DefaultMaxNodes, math.MaxInt, math.MinInt})
	shape := ClusterShape{RunID: RunID(run.Draw(t, "run")), Generation: mostly([]uint64{1, 2, 3, 9}, 10, []uint64{0}).Draw(t, "generation")}
	for range rapid.IntRange(0, 3).Draw(t, "groups") {
		shape.Groups = append(shape.Groups, NodeGroupSpec{
			RunID:   mostly([]RunID{"", shape.RunID}, 12, []RunID{"other"}).Draw(t, "group's run"),
			GroupID: NodeGroupID(group.Draw(t, "group")),
			Count:   count.Draw(t, "count"),
			Except:  mostly([][]int{nil, {}, {0}, {0, 1}, {1, 2, 10}}, 6, [][]int{{-1}, {1, 1}, {1, 0}}).Draw(t, "except"),
			Shape:   NodeShape{DiskGB: mostly([]int64{0, 7}, 12, []int64{-1}).Draw(t, "disk"), MinUpMbps: float.Draw(t, "float")},
		})
	}
	return shape
}

// mostly draws from good with the given weight, and otherwise from bad.
func mostly[T any](good []T, times int, bad []T) *rapid.Generator[T] {
	return rapid.SampledFrom(append(slices.Repeat(good, times), bad...))
}

// lawful is a second implementation of the validation rules.
func lawful(shape ClusterShape) bool {
	plain := func(id string) bool {
		return id != "" && len(id) <= 253 && !strings.ContainsAny(id, "/\n\x00\x7f") && strings.ToValidUTF8(id, "") == id
	}
	ok := plain(string(shape.RunID))
	names, sum := make(map[NodeGroupID]bool), 0.0
	for _, g := range shape.Groups {
		ok = ok && (g.RunID == "" || g.RunID == shape.RunID) && plain(string(g.GroupID)) && !names[g.GroupID] && g.Count >= 0 && g.Shape.DiskGB >= 0
		names[g.GroupID] = true
		sum += float64(g.Count)
		slots := make(map[int]bool)
		for _, index := range g.Except {
			ok = ok && index >= 0 && index < g.Count && !slots[index]
			slots[index] = true
		}
		ok = ok && slices.IsSorted(g.Except)
		for _, f := range []*float64{g.Shape.MinGPURAMMB, g.Shape.MinDownMbps, g.Shape.MinUpMbps, g.Shape.MinReliability, g.Shape.MaxPricePerHour} {
			ok = ok && (f == nil || math.Abs(*f) <= math.MaxFloat64)
		}
	}
	return ok && sum <= DefaultMaxNodes
}

// checkShape checks that Validate, Expand and lawful agree.
func checkShape(t require.TestingT, shape ClusterShape) {
	before := fmt.Sprintf("%#v", shape)
	d, err := Expand(shape)
	validation := shape.Validate()
	require.Equal(t, err, validation, "Validate and Expand return the same error")
	require.Equal(t, lawful(shape), err == nil, "%v", err)
	require.Equal(t, before, fmt.Sprintf("%#v", shape), "the shape is the caller's")
	if err != nil {
		require.Nil(t, d)
		require.ErrorIs(t, err, ErrInvalidShape)
		refusal, ok := errors.AsType[*ShapeError](err)
		require.True(t, ok)
		require.NotEmpty(t, refusal.Faults)
		for _, fault := range refusal.Faults {
			require.NotEmpty(t, fault.Field)
			require.NotEmpty(t, fault.Problem)
			if fault.Position >= 0 {
				require.Equal(t, shape.Groups[fault.Position].GroupID, fault.Group)
			}
		}
		return
	}
	want := 0
	for _, g := range shape.Groups {
		want += g.Count - len(g.Except)
	}
	require.Equal(t, want, d.Len())
	names := make(map[LogicalNodeID]bool)
	var last LogicalNodeSpec
	for spec := range d.All() {
		if len(names) == 1000 { // enough names
			return
		}
		require.False(t, names[spec.Node], "%s twice", spec.Node)
		if len(names) > 0 {
			require.Negative(t, compareSlots(last.GroupID, last.Index, spec.GroupID, spec.Index))
		}
		names[spec.Node], last = true, spec
		require.False(t, slices.ContainsFunc(shape.Groups, func(g NodeGroupSpec) bool {
			return g.GroupID == spec.GroupID && slices.Contains(g.Except, spec.Index)
		}), "%s is in Except", spec.Node)
		require.Equal(t, shape.RunID, spec.RunID)
		require.Equal(t, NewLogicalNodeID(spec.GroupID, spec.Index), spec.Node)
		require.Equal(t, spec.Node, spec.SwarmJoin.ExpectedLogicalNodeID)
	}
	require.Len(t, names, want)
}

func TestProp_ValidateAgreesWithExpand(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) { checkShape(t, drawLooseShape(t)) })
}

// A successor is accepted exactly when the documented rules allow it. The test
// applies the rules to the two shapes directly.
func TestProp_RevisionContract(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		first := drawLooseShape(t)
		accepted, err := Expand(first)
		if err != nil {
			return
		}
		second := first
		switch rapid.SampledFrom([]string{"another", "another run", "shuffled", "one more", "same"}).Draw(t, "second") {
		case "another":
			second = drawLooseShape(t)
			second.RunID = first.RunID
		case "another run":
			second.RunID += "x"
		case "shuffled":
			second.Groups = rapid.Permutation(first.Groups).Draw(t, "order")
		case "one more":
			second.Groups = append(slices.Clone(first.Groups), groupOf("new", rapid.IntRange(0, 1).Draw(t, "count")))
		}
		second.Generation = rapid.Uint64Range(0, 9).Draw(t, "next generation")

		var want error
		switch {
		case second.RunID != first.RunID:
			want = ErrRunChanged
		case second.Generation > 0 && second.Generation < first.Generation:
			want = ErrGenerationRegressed
		case !lawful(second):
			want = ErrInvalidShape
		case second.Generation > 0 && second.Generation == first.Generation && groupsText(first) != groupsText(second):
			want = ErrGenerationReused
		}
		next, err := accepted.expandSuccessor(second, DefaultMaxNodes)
		require.ErrorIs(t, err, want)
		require.Equal(t, want == nil, next != nil)
		if next == nil {
			return
		}
		if second.Generation == 0 { // the next free number, if the content differs
			second.Generation = first.Generation
			if groupsText(first) != groupsText(second) {
				second.Generation++
			}
		}
		fresh := mustExpand(t, second)
		require.Equal(t, fresh, next, "where it came from leaves no mark")
	})
}

// groupsText returns the content of a shape as text: groups in the order of
// their IDs, floats by value.
func groupsText(shape ClusterShape) string {
	var lines []string
	for _, g := range shape.Groups {
		up := "none"
		if g.Shape.MinUpMbps != nil {
			up = fmt.Sprint(*g.Shape.MinUpMbps + 0)
		}
		lines = append(lines, fmt.Sprintf("%q %q %d %v %d %s", g.GroupID, g.Shape.Image, g.Count, g.Except, g.Shape.DiskGB, up))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func FuzzShapeValidate(f *testing.F) {
	f.Add("r", uint64(1), "w", 1, "v", 2, "", int64(0), 0.5)
	f.Add("r", uint64(0), "w", math.MaxInt, "w", math.MaxInt, "q", int64(-1), math.NaN())
	f.Add("\xff/", uint64(math.MaxUint64), "", -1, "\x00", DefaultMaxNodes, "\xff/", int64(1), math.Inf(-1))
	f.Add(strings.Repeat("r", 254), uint64(3), "w", DefaultMaxNodes, "w-1", 0, "", int64(0), math.Copysign(0, -1))
	f.Fuzz(func(t *testing.T, run string, generation uint64, groupA string, countA int, groupB string, countB int, groupRun string, disk int64, float float64) {
		shape := ClusterShape{RunID: RunID(run), Generation: generation, Groups: []NodeGroupSpec{
			{GroupID: NodeGroupID(groupA), Count: countA, Shape: NodeShape{Image: run, DiskGB: disk, MinGPURAMMB: &float}},
			{RunID: RunID(groupRun), GroupID: NodeGroupID(groupB), Count: countB, Shape: NodeShape{MinReliability: &float}},
		}}
		d, err := Expand(shape)
		require.Equal(t, err, shape.Validate())
		require.Equal(t, err == nil, d != nil)
		if err != nil {
			require.ErrorIs(t, err, ErrInvalidShape)
			require.True(t, strings.HasPrefix(err.Error(), "provisioning: "))
			return
		}
		require.Equal(t, countA+countB, d.Len())
		_, err = d.expandSuccessor(shape, DefaultMaxNodes)
		require.NoError(t, err, "the identical shape is accepted again")
	})
}

func TestShare(t *testing.T) {
	for _, c := range []struct {
		share         Share
		text          string
		of10, of15up  int
		alsoAsANumber bool
	}{
		{0, "0", 0, 0, true}, {1, "1", 1, 1, true}, {25, "25", 25, 25, true}, {Percent(0), "0", 0, 0, true},
		{Percent(10), "10%", 1, 2, false}, {Percent(1), "1%", 0, 1, false}, {Percent(100), "100%", 10, 15, false},
	} {
		require.Equal(t, c.text, c.share.String())
		require.Equal(t, c.of10, c.share.of(10, 0), c.text)
		require.Equal(t, c.of15up, c.share.of(15, 99), c.text)
		require.Equal(t, strconv.Quote(c.text), mustJSON(t, c.share))
		texts := []string{strconv.Quote(c.text)}
		if c.alsoAsANumber {
			texts = append(texts, c.text)
		}
		for _, text := range texts {
			read := Share(7)
			require.NoError(t, json.Unmarshal([]byte(text), &read))
			require.Equal(t, c.share, read)
		}
	}
	for _, text := range []string{`"some"`, `1.5`, `"1 0%"`, `""`, `true`, `"1073741825"`} {
		require.Error(t, json.Unmarshal([]byte(text), new(Share)), text)
	}
	require.JSONEq(t, `{"surge": "1", "haltAfter": 3}`, mustJSON(t, Rollout{Surge: 1, HaltAfter: 3}))
}

// expandSuccessor is Config.expandSuccessor for a bare driver.
func (d *Desired) expandSuccessor(shape ClusterShape, maxNodes int) (*Desired, error) {
	return (&Config{MaxNodes: maxNodes}).expandSuccessor(d, shape)
}
