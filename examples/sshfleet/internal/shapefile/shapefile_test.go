package shapefile

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

const everything = `
groups:
  - groupId: gpu
    role: trainer
    count: 2
    except: [0]
    provider: process
    shape:
      image: 1.10
      diskGB: 200
      gpuName: A100
      zone: b
      minGPURAMMB: 40960
      minDownMbps: 200.5
      minUpMbps: 1e2
      minReliability: 0.95
      requireVerified: true
      instanceType: large
      region: eu
      interruptible: true
      maxPricePerHour: 0.25
      providerLabels: {zone: 007, spot: true}
    boot:
      sshUser: root
      verifyCommands: [test -d ., "true"]
      startSwactorCommand: sshfleet agent
      stdoutSources: [a.log]
      stderrSources: [b.log]
      env: {YES: yes, EMPTY: ""}
      args: [-v, 5]
      mounts: [{source: /a, target: /b, readOnly: true}]
    swarmJoin:
      orchSwactorAddr: "127.0.0.1:7000"
      joinTokenRef: file:token
    rollout: {maxUnavailable: 10%, surge: 1, minReadySeconds: 30, haltAfter: 3}
    health: {toleranceSeconds: 600, maxAgeSeconds: 86400, keepFailedSeconds: 3600, maxUnreplaced: 2}
    capacity: {alternatives: [{name: c, rank: 1, shape: {zone: c}}], spread: true, returnAfterSeconds: 10m, keepStandIns: true}
  - groupId: empty
    count: 0
    capacity: {together: true}
`

func number(f float64) *float64 { return &f }

// Every field of the library can be written. A number in a text field is kept
// as written.
func TestEveryFieldIsRead(t *testing.T) {
	groups, err := Parse("fleet.yaml", []byte(everything))
	require.NoError(t, err)
	require.Equal(t, []provisioning.NodeGroupSpec{{
		GroupID: "gpu", Role: "trainer", Count: 2, Except: []int{0}, Provider: "process",
		Shape: provisioning.NodeShape{
			Image: "1.10", DiskGB: 200, GPUName: "A100", Zone: "b", MinGPURAMMB: number(40960), MinDownMbps: number(200.5),
			MinUpMbps: number(100), MinReliability: number(0.95), RequireVerified: true,
			InstanceType: "large", Region: "eu", Interruptible: true, MaxPricePerHour: number(0.25),
			ProviderLabels: map[string]string{"zone": "007", "spot": "true"},
		},
		Boot: provisioning.BootSpec{
			SSHUser: "root", VerifyCommands: []string{"test -d .", "true"}, StartSwactorCommand: "sshfleet agent",
			StdoutSources: []string{"a.log"}, StderrSources: []string{"b.log"},
			Env: map[string]string{"YES": "yes", "EMPTY": ""}, Args: []string{"-v", "5"},
			Mounts: []provisioning.Mount{{Source: "/a", Target: "/b", ReadOnly: true}},
		},
		SwarmJoin: provisioning.SwarmJoinTemplate{OrchSwactorAddr: "127.0.0.1:7000", JoinTokenRef: "file:token"},
		Rollout:   provisioning.Rollout{MaxUnavailable: provisioning.Percent(10), Surge: 1, MinReadySeconds: 30, HaltAfter: 3},
		Health:    provisioning.Health{ToleranceSeconds: 600, MaxAgeSeconds: 86400, KeepFailedSeconds: 3600, MaxUnreplaced: 2},
		Capacity: provisioning.Capacity{Alternatives: []provisioning.Alternative{{Name: "c", Rank: 1, Shape: provisioning.NodeShape{Zone: "c"}}},
			Spread: true, ReturnAfterSeconds: 600, KeepStandIns: true},
	}, {GroupID: "empty", Capacity: provisioning.Capacity{Together: true}}}, groups)
	// New fields of the library must be added above. Together is in the second group, because it excludes Spread.
	requireAllSet(t, reflect.ValueOf(groups[0]), "group", map[string]bool{"group.RunID": true, "group.Capacity.Together": true})
}

func requireAllSet(t *testing.T, v reflect.Value, name string, except map[string]bool) {
	if v.Kind() == reflect.Struct {
		for i := range v.NumField() {
			requireAllSet(t, v.Field(i), name+"."+v.Type().Field(i).Name, except)
		}
		return
	}
	require.True(t, except[name] || !v.IsZero(), "%s is not in the test", name)
}

func TestFaultsNameTheirLine(t *testing.T) {
	for _, c := range []struct{ name, text, want string }{
		// Common mistakes.
		{"f.yaml", "groups:\n- groupId: a\n  Count: 2\n", "f.yaml:2: groups[0].count: is missing; write 0 for an empty group\nf.yaml:3: groups[0].Count: is not a known field; did you mean \"count\"?"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape: {img: x}\n", "f.yaml:4: groups[0].shape.img: is not a known field; did you mean \"image\"?"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 2\n  count: 3\n", "f.yaml:4: groups[0].count: is a duplicate; the first is in line 3"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  boot: {env: {a: b, a: c}}\n", "f.yaml:4: groups[0].boot.env.a: is a duplicate; the first is in line 4"},
		{"f.yaml", "groups:\n- count: 1\n", "f.yaml:2: groups[0].groupId: is missing"},
		// A truncated count must not become another count.
		{"f.yaml", "groups:\n- groupId: a\n  count: 2.5\n", "f.yaml:3: groups[0].count: is \"2.5\", must be a whole number of at most 64 bits"},
		{"f.yaml", "groups:\n- groupId: a\n  count: \"2\"\n", "f.yaml:3: groups[0].count: is \"2\", must be a whole number of at most 64 bits"},
		{"f.yaml", "groups:\n- groupId: a\n  count:\n", "f.yaml:3: groups[0].count: is null, must be a whole number of at most 64 bits"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 99999999999999999999\n", "f.yaml:3: groups[0].count: is \"99999999999999999999\", must be a whole number of at most 64 bits"},
		{"f.yaml", "groups:\n- groupId: a\n  count: -1\n", "f.yaml:3: groups[0].count: is -1, must not be negative"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1000000000\n", "f.yaml:1: groups: hold more than 256 slots in all"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 010\n", "f.yaml:3: groups[0].count: is \"010\", must be a number without a leading zero, which means octal in YAML"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape: {minReliability: 95}\n", "f.yaml:4: groups[0].shape.minReliability: is 95, must be 0 to 1"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  rollout: {surge: 25 %, minReadySeconds: -2m}\n", "f.yaml:4: groups[0].rollout.minReadySeconds: is -120, must be 0 to 2147483647"},
		// An empty file is probably an accident, not a fleet without nodes.
		{"f.yaml", "", "f.yaml: the file is empty; write groups: [] for a fleet without nodes"},
		{"f.yaml", "# nothing\n", "f.yaml: the file is empty; write groups: [] for a fleet without nodes"},
		{"f.yaml", "groups:\n", "f.yaml:1: groups: is null, must be a list"},
		{"f.yaml", "{}\n", "f.yaml:1: groups: is missing; write [] for none"},
		{"f.yaml", "null\n", "f.yaml:1: is null, must be a mapping\nf.yaml:1: groups: is missing; write [] for none"},
		{"f.yaml", "groups: []\n---\ngroups: []\n", "f.yaml: has a second document in line 2"},
		{"f.yaml", "  groups:\n  - {groupId: a, count: 2}\n- {groupId: b, count: 3}\n", "f.yaml: has text after the end of the document in line 3"},
		{"f.yaml", "groups: []\nrunId: x\n", "f.yaml:2: runId: is not a known field"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  runId: x\n", "f.yaml:4: groups[0].runId: must not be set; the program chooses the run"},
		{"f.yaml", "groups:\n- groupId: a\n\tcount: 1\n", "f.yaml: yaml: line 2: found a tab character that violates indentation"},
		{"f.yaml", "groups: 'x\n", "f.yaml: yaml: line 2: found unexpected end of stream"},
		{"f.yaml", "groups: &x [*x]\n", "f.yaml:1: groups[0]: is a list, must be a mapping\nf.yaml:1: groups[0].groupId: is missing\nf.yaml:1: groups[0].count: is missing; write 0 for an empty group"},
		{"f.yaml", "groups:\n- &g {groupId: a, count: 1}\n- {<<: *g}\n", "f.yaml:2: groups[1].groupId: is also the name of groups[0]"},
		{"f.yaml", "groups:\n- {groupId: a, count: 1,\n  <<: base}\n", "f.yaml:3: groups[0]: << needs a mapping, or a list of mappings"},
		// No fault repeats a value of env or args.
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  boot: {env: TOKEN=hunter2, args: --token hunter2}\n",
			"f.yaml:4: groups[0].boot.env: is a single value, must be a mapping\nf.yaml:4: groups[0].boot.args: is a single value, must be a list"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  boot: {env: {TOKEN=hunter2}}\n", "f.yaml:4: groups[0].boot.env: a key has no value; write NAME: value"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  boot: {env: {TOKEN: !hunter2 }}\n", "f.yaml:4: groups[0].boot.env.TOKEN: is a value with a tag, must be a text"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  boot: {args: [*hunter2]}\n", "f.yaml: has an alias without an anchor; quote a text that begins with *"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape: {image: }\n", "f.yaml:4: groups[0].shape.image: is null, must be a text"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape: {requireVerified: maybe, minUpMbps: fast, diskGB: [1], providerLabels: x}\n",
			"f.yaml:4: groups[0].shape.requireVerified: is \"maybe\", must be true or false\nf.yaml:4: groups[0].shape.minUpMbps: is \"fast\", must be a finite number\nf.yaml:4: groups[0].shape.diskGB: is a list, must be a whole number of at most 64 bits\nf.yaml:4: groups[0].shape.providerLabels: is \"x\", must be a mapping"},
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape: {minUpMbps: 1e400}\n", "f.yaml:4: groups[0].shape.minUpMbps: is \"1e400\", must be a finite number"},
		// Faults found by the library have a line too.
		{"f.yaml", "groups:\n- groupId: a\n  count: 1\n  shape:\n    minReliability: .nan\n- groupId: a\n  count: 1\n", "f.yaml:5: groups[0].shape.minReliability: is NaN, must be a finite number\nf.yaml:6: groups[1].groupId: is also the name of groups[0]"},
		{"f.yaml", "groups:\n- groupId: a/b\n  count: 1\n", "f.yaml:2: groups[0].groupId: must not hold '/'"},
	} {
		groups, err := Parse(c.name, []byte(c.text))
		require.ErrorIs(t, err, ErrInvalid, "%s %q", c.name, c.text)
		require.EqualError(t, err, c.want, "%s %q", c.name, c.text)
		require.Nil(t, groups)
	}
}

func TestMerges(t *testing.T) {
	groups, err := Parse("f.yaml", []byte("\ufeff"+`groups:
- &a {groupId: a, count: 1, role: first, boot: {env: {N: four, ON: yes}}}
- &b {groupId: b, <<: [{count: 2}, *a, *b]}
- {<<: *b, groupId: c, role: last}
`))
	require.NoError(t, err)
	boot := provisioning.BootSpec{Env: map[string]string{"N": "four", "ON": "yes"}}
	require.Equal(t, []provisioning.NodeGroupSpec{{GroupID: "a", Count: 1, Role: "first", Boot: boot},
		{GroupID: "b", Count: 2, Role: "first", Boot: boot}, {GroupID: "c", Count: 2, Role: "last", Boot: boot}}, groups)
}

func FuzzParse(f *testing.F) {
	f.Add("f.yaml", everything)
	f.Add("f.yaml", "a: &a [*a]\ngroups: *a")
	f.Add("f.json", `{"groups":	[{"groupId": "\u00e9", "count": 1}]}`)
	f.Fuzz(func(t *testing.T, name, text string) {
		groups, err := Parse(name, []byte(text))
		if err != nil {
			require.ErrorIs(t, err, ErrInvalid)
			return
		}
		require.NoError(t, provisioning.ClusterShape{RunID: "r", Generation: 1, Groups: groups}.Validate())
	})
}

func write(t *testing.T, path, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

func counting(n int) string { return fmt.Sprintf("groups:\n- groupId: a\n  count: %d\n", n) }

// look returns the count of the first group, or -1 if nothing has changed.
func look(t *testing.T, w *Watcher) int {
	t.Helper()
	groups, changed, err := w.Look()
	require.NoError(t, err)
	if !changed {
		require.Nil(t, groups)
		return -1
	}
	return groups[0].Count
}

func TestWatchTellsOfAChangeOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	write(t, path, counting(1))
	w, groups, err := Watch(path)
	require.NoError(t, err)
	require.Equal(t, 1, groups[0].Count)
	require.Equal(t, -1, look(t, w))

	write(t, path, counting(2))
	require.Equal(t, -1, look(t, w), "half a file may be valid")
	require.Equal(t, 2, look(t, w))
	require.Equal(t, -1, look(t, w))

	// An editor that writes another file and renames it.
	write(t, path+".new", counting(3))
	require.NoError(t, os.Rename(path+".new", path))
	require.Equal(t, -1, look(t, w))
	require.Equal(t, 3, look(t, w))
}

// The first half of a file that is written in two steps is ignored, although it
// is valid.
func TestWatchDoesNotBelieveHalfAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	whole := counting(4) + "- groupId: b\n  count: 2\n"
	write(t, path, whole)
	w, _, err := Watch(path)
	require.NoError(t, err)
	for range 3 {
		write(t, path, counting(4)) // b is not written yet
		require.Equal(t, -1, look(t, w))
		write(t, path, whole)
		require.Equal(t, -1, look(t, w))
	}
	require.Equal(t, -1, look(t, w))
}

func TestWatchComplainsOnce(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	write(t, path, counting(1))
	w, _, err := Watch(path)
	require.NoError(t, err)
	quiet := func() { require.Equal(t, -1, look(t, w)) }

	write(t, path, "groups:\n- groupId: a\n  cuont: 2\n")
	quiet()
	_, changed, err := w.Look()
	require.ErrorIs(t, err, ErrInvalid)
	require.ErrorContains(t, err, "fleet.yaml:3: groups[0].cuont: is not a known field")
	require.False(t, changed)
	quiet()
	quiet()

	// Fixed by restoring the previous content.
	write(t, path, counting(1))
	quiet()
	require.Equal(t, 1, look(t, w))
	quiet()

	require.NoError(t, os.Remove(path))
	_, changed, err = w.Look()
	require.ErrorIs(t, err, os.ErrNotExist)
	require.False(t, changed)
	quiet()
	write(t, path, counting(1))
	quiet()
	require.Equal(t, 1, look(t, w), "it is back, which is worth a word")
	quiet()
}

func TestWatchRefusesABadStart(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fleet.yaml")
	_, _, err := Watch(path)
	require.ErrorIs(t, err, os.ErrNotExist)
	write(t, path, "groups: 5")
	_, _, err = Watch(path)
	require.ErrorIs(t, err, ErrInvalid)
}
