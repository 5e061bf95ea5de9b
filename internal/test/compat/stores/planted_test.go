//go:build planted

package stores

import (
	"fmt"
	"testing"

	"github.com/swactor/provisioning/internal/test/compat/planted"
)

// Each break changes the reader and the writer alike, so the checkout still opens what it has recorded itself.
func TestPlanted(t *testing.T) {
	planted.Check(t,
		planted.Break{
			Name: "records", Dir: ".", Old: "(f, 15, &n.lease)", New: "(f, 115, &n.lease)",
			Run: "TestScenarios/^ready$/537c920", Prints: "ready without a lease",
		},
		planted.Break{
			Name: "bolt", Dir: "contrib/boltstore", Old: `"provisioning"`, New: `"records"`,
			Run: "TestBolt/537c920", Prints: "store is corrupt",
		},
		planted.Break{
			Name: "postgres", Dir: "contrib/pgstore", Old: "SELECT key, value FROM", New: "SELECT encode(key, 'escape')::text, value FROM",
			Run: "TestPostgres/3c5f824", Prints: `keys\[\d+\] is`,
		},
		planted.Break{
			Name: "etcd", Dir: "contrib/replicas", Old: `Prefix, "provisioning/"`, New: `Prefix, "clusters/"`,
			Run: "TestEtcd/537c920", Prints: "no such run",
		},
		planted.Break{
			Name: "pool", Dir: "pool", Old: `"pool/"`, New: `"claims/"`,
			Run: "TestScenarios/^claims$/3c5f824", Prints: `not under way: .*"destroy w-`,
		},
		planted.Break{
			Name: "reserve", Dir: "internal/scaling/reserve", Old: `"reserve/"`, New: `"stopped/"`,
			Run: "TestScenarios/^reserve-stopped$/19ca36e9", Prints: `not under way: .*w-0`,
		},
		planted.Break{
			Name: "scaler", Dir: "internal/scaling/registration", Old: `json:"name,`, New: `json:"loan,`,
			Run: "TestScenarios/^names-are-lent$/19ca36e9", Prints: `not under way: .*"forget cpu`,
		},
		planted.Break{
			Name: "keeper", Dir: "members/internal/task", Old: `json:"done,`, New: `json:"finished,`,
			Run: "TestScenarios/^share-is-done$/b6ea7df5$", Prints: `not under way: .*"rent w-1`,
		},
		planted.Break{
			Name: "rare-field", Dir: "members/internal/group", Old: `json:"founders,`, New: `json:"first,`,
			Run: "TestStoredNames", Prints: `no longer stores "memo/members: founders"`,
		},
		planted.Break{
			Name: "base", Dir: ".", Old: `json:"base,`, New: `json:"sizes,`,
			Run: "TestStoredNames", Prints: `no longer stores "shape: base"`,
		},
		planted.Break{
			Name: "manager", Dir: "clusters", Old: `json:"ownAgents"`, New: `json:"-"`,
			Run: "TestScenarios/^options$/029b608a", Prints: `unknown field "ownAgents"`,
		},
		planted.Break{
			Name: "runners", Dir: "examples/runners", Old: `json:"progress"`, New: `json:"status"`,
			Run: "TestRunners", Prints: `no longer stores "memo/\w+: progress"`,
		},
		planted.Break{
			Name: "dbaas", Dir: "examples/dbaas", Old: `json:"run"`, New: `json:"runID"`,
			Run: "TestDBaaS/b6ea7df5", Prints: "has status 200, want 409",
		},
	)
}

// renumbered gives a field of a record another number. It expects that a scenario of 0b19f77b then acts otherwise.
func renumbered(number int, field, scenario, prints string) planted.Break {
	unused := number + 60 // in the record of a group
	if number > 100 {
		unused = number + 10 // in that of a node; a number has to be below 128
	}
	return planted.Break{
		Name: field, Dir: ".", Old: fmt.Sprintf("(f, %d, &%s)", number, field), New: fmt.Sprintf("(f, %d, &%s)", unused, field),
		Run: actionsOf(scenario), Prints: prints,
	}
}

// renamed does the same to a JSON name.
func renamed(dir, name, scenario, prints string) planted.Break {
	return planted.Break{Name: name, Dir: dir, Old: `json:"` + name + `,`, New: `json:"other` + name + `,`, Run: actionsOf(scenario), Prints: prints}
}

// actionsOf leaves out the comparison of the records, which would notice most breaks whatever they lead to.
func actionsOf(scenario string) string {
	return "TestScenarios/^" + scenario + "$/0b19f77b/first-minutes|TestScenarios/^" + scenario + "$/0b19f77b/then"
}

// The breaks of one build have different scenarios, and none of those depends on what another break takes away.
func TestPlantedInFormat5(t *testing.T) {
	t.Run("first", func(t *testing.T) {
		planted.CheckTogether(t,
			renumbered(112, "n.mayBeDrained", "maybe-drained", `do not go on: .*"destroy w-1`),
			renumbered(115, "s.loss.witnessed", "witnessed", `the server is given up|not under way: .*witness`),
			renumbered(19, "r.leeway.probeAt", "probe-beyond-the-limit", `the second probe waits`),
			renumbered(21, "r.shortage.halts", "halted-for-a-shortage", `not under way: .*"rent w-. v2`),
			renumbered(22, "r.shortage.since", "short-for-a-while", `the rollout halts`),
			renumbered(26, "r.checkHasPassed", "check-has-passed", `the cloud sees destroy w-0`),
			renumbered(28, "r.boots.needed", "slow-image", `w-0 keeps its machine`),
			renumbered(29, "r.boots.raisedAt", "boot-limit-doubled", `w-1 gets a new machine within 25m`),
			renumbered(39, "r.extraSurge", "extra-surge", `not under way: .*"destroy w-`),
			renumbered(40, "r.shortage.isGeneral", "short-of-everything", `the rollout goes on`),
			renamed(".", "homes", "other-home", `the hold is unheard`),
			renamed(".", "age", "restored-backup", `the hold is outdated`),
			renamed(".", "alsoAsked", "paused-and-restored", `the cluster stays paused`),
			renamed("members/internal/group", "exitTest", "command-is-tested", `w-0 keeps its machine`),
			renamed("members/internal/group", "dismissed", "dismissed-member", `the member gets its slot back`),
			renamed("members/internal/task", "yield", "output-has-arrived", `the success of the task is true`),
			renamed("members/internal/task", "untaken", "output-is-untaken", `the success of the task is false`),
			planted.Break{
				Name: "agents-exits", Dir: "agents", Old: `"agents-exits/"`, New: `"agents-tests/"`,
				Run: actionsOf("agent-is-tested"), Prints: `w-0 keeps its machine`,
			},
			planted.Break{
				Name: "late", Dir: "clusters", Old: `lateDigest = "late"`, New: `lateDigest = "deleted"`,
				Run: actionsOf("deleted-after-a-takeover"), Prints: `that an earlier process has rented is destroyed`,
			},
			planted.Break{
				Name: "held", Dir: ".", Old: `json:"held,omitempty"` + "` // paused", New: `json:"onHold,omitempty"` + "` // paused",
				Run: "TestReplayHeeds/held", Prints: `ignores "held"|unknown field "held"`,
			},
			planted.Break{
				Name: "token", Dir: "examples/runners", Old: `".token"`, New: `".key"`,
				Run: "TestRunners/token/0b19f77b", Prints: `the stored token has status 401`,
			},
		)
	})
	t.Run("second", func(t *testing.T) {
		planted.CheckTogether(t,
			renumbered(114, "s.leaving.revocableByCheck", "revocable-drain", `not under way: .*"destroy w-1`),
			renumbered(20, "r.leeway.probes", "probe-beyond-the-limit", `the third probe waits`),
			renumbered(23, "r.shortage.hasHalted", "halted-for-a-shortage", `the rollout goes on`),
			renumbered(24, "r.mostUp", "short-for-a-while", `not under way: .*"destroy w-`),
			renumbered(25, "r.targetWasReady", "image-was-ready", `w-0 gets a new machine within 45m`),
			renamed(".", "seenMark", "resumed-backup", `the controller acts on a higher count`),
			renamed(".", "proven", "proven-move", `the proof also releases`),
			renamed("members/internal/task", "rescueUntil", "output-awaits-rescue", `not under way: .*"drain w-1`),
			planted.Break{
				Name: "witness", Dir: "internal/core/seam", Old: `"/witness"`, New: `"/probe"`,
				Run: actionsOf("witness"), Prints: `witness-0 keeps its machine|not under way: .*probe`,
			},
			planted.Break{
				Name: "outage", Dir: ".", Old: `"provisioning/outage"`, New: `"provisioning/outages"`,
				Run: actionsOf("ending-outage"), Prints: `the outage is over`,
			},
			planted.Break{
				Name: "defaults", Dir: ".", Old: `json:"defaults,`, New: `json:"policy,`,
				Run: "TestReplayHeeds/defaults", Prints: `ignores "defaults"|unknown field "defaults"`,
			},
			planted.Break{
				Name: "postgres-backup", Dir: "contrib/pgstore", Old: "markName = `''`", New: "markName = `' '`",
				Run: "TestPostgres/backup/0b19f77b", Prints: `the backup is not held`,
			},
			planted.Break{
				Name: "bolt-backup", Dir: "contrib/boltstore", Old: "id: parts[0], backupMark: parts[1], path: parts[2]", New: "id: parts[0], backupMark: parts[2], path: parts[1]",
				Run: "TestBoltBackup/0b19f77b", Prints: `the backup is not held`,
			},
		)
	})
}

func TestPlantedInScripts(t *testing.T) {
	const group, scripts, keptMachine = "members/internal/group", "members/scripts", "TestKeptMachine/0b19f77b/"
	t.Run("first", func(t *testing.T) {
		planted.CheckTogether(t,
			planted.Break{
				Name: "change_output", Dir: "members", Old: `"change_output"`, New: `"change_log"`,
				Run: actionsOf("failing-hook"), Prints: `the status of shop has "the template is broken"`,
			},
			planted.Break{
				Name: "ahead", Dir: group, Old: `"ahead"`, New: `"early"`,
				Run: actionsOf("hook-went-ahead"), Prints: `the machines keep the marks`,
			},
			planted.Break{
				Name: "all-inputs", Dir: "members", Old: `"all-inputs"`, New: `"every-input"`,
				Run: "TestRules/0b19f77b", Prints: `no longer told the rule all-inputs`,
			},
			planted.Break{
				Name: "reused", Dir: scripts, Old: "$store/.reused", New: "$store/.began",
				Run: keptMachine + "reboot-in-delivery", Prints: `the start of the run is`,
			},
			planted.Break{
				Name: "times", Dir: "members", Old: `Has("times")`, New: `Has("ages")`,
				Run: keptMachine + "^delivery", Prints: `the service takes the delivery`,
			},
		)
	})
	t.Run("second", func(t *testing.T) {
		planted.CheckTogether(t,
			planted.Break{
				Name: "old", Dir: group, Old: `= "old"`, New: `= "former"`,
				Run: actionsOf("failing-hook"), Prints: `shop has the reason ProgramFails`,
			},
			planted.Break{
				Name: "collected", Dir: scripts, Old: "$store/.collected", New: "$store/.patterns",
				Run: keptMachine + "reboot-between-runs", Prints: `does not date the file of the first run`,
			},
			planted.Break{
				Name: "reused-at", Dir: "members", Old: `Get("reused")`, New: `Get("began")`,
				Run: keptMachine + "^delivery", Prints: `only the file of the second run may arrive`,
			},
		)
	})
}

func TestPlantedInKube(t *testing.T) {
	const secretStore = "contrib/kube/internal/secretstore"
	t.Run("first", func(t *testing.T) {
		planted.CheckTogether(t,
			planted.Break{
				Name: "finalizer", Dir: "contrib/kube", Old: `prefix + "machines"`, New: `prefix + "fleet"`,
				Run: "TestKube", Prints: `the fleet is still there`,
			},
			planted.Break{
				Name: "witness", Dir: secretStore, Old: `swactor.io/witness"`, New: `swactor.io/reached"`,
				Run: "TestKube", Prints: `the witness shows that the head has gone back`,
			},
			planted.Break{
				Name: "kind", Dir: secretStore, Old: `swactor.io/kind"`, New: `swactor.io/type"`,
				Run: "TestKube", Prints: `the store is refused to another kind`,
			},
		)
	})
	t.Run("second", func(t *testing.T) {
		planted.CheckTogether(t,
			planted.Break{
				Name: "run", Dir: "contrib/kube", Old: `prefix + "run"`, New: `prefix + "cluster"`,
				Run: "TestKube", Prints: `the annotation leads to the machines of the run`,
			},
			planted.Break{
				Name: "owner", Dir: "contrib/kube", Old: `prefix + "owner"`, New: `prefix + "holder"`,
				Run: "TestKube", Prints: `the annotation shows that the object is a copy`,
			},
		)
	})
}
