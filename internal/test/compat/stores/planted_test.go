//go:build planted

package stores

import (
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
