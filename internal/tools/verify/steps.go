package main

import (
	"strconv"
	"strings"
	"time"
)

// step is one run of go test whose tests report figures (internal/verify).
type step struct {
	name    string
	dir     string // directory of the module, relative to the root
	pkg     string
	tests   []string      // all of them must run and pass
	fuzz    time.Duration // if positive, the only test is a fuzz target and runs for this long
	program []string      // a package and arguments for go run, instead of go test; -seed is added
	cases   int           // if positive, there is one test, such as fakebackend.Check, and at least so many of its cases must pass
	suite   bool          // run the short form of all tests, so that every rapid property gets the new seed
	race    bool
	checks  int // number of checks of each rapid property; 0: none of them draws
	timeout time.Duration
}

// steps lists all steps of the full verification. A step fails if one of its
// tests does not run, or if it reports no figure.
var steps = []step{
	{name: "exhaustive search, one slot", pkg: ".", tests: names("TestExhaustiveOneSlot TestExhaustiveFormLosesNothing TestExhaustiveCanFail TestExhaustiveWaysAreReal"), timeout: 60 * time.Minute},
	{name: "exhaustive search, two slots", pkg: ".", tests: names("TestExhaustiveTwoSlots"), timeout: 120 * time.Minute},
	{name: "exhaustive search, with lists", pkg: ".", tests: names("TestExhaustiveWithLists"), timeout: 30 * time.Minute},
	{name: "exhaustive search, drains", pkg: ".", tests: names("TestExhaustiveLeaving"), timeout: 30 * time.Minute},
	{name: "the driver and its oracle", pkg: ".", tests: names("TestProp_G1OnlyDirtySlotsMatter"), checks: 25_000, timeout: 60 * time.Minute},
	{name: "rollouts", pkg: ".", tests: names("TestProp_Rollout TestProp_RolloutMachines TestProp_RolloutHalt TestProp_RolloutHaltsHalfway TestProp_RolloutTakenBack TestProp_RolloutCounts"),
		checks: 10_000, timeout: 60 * time.Minute},
	{name: "independence of slots", pkg: ".", tests: names("TestProp_G10SlotsAreIndependent"), checks: 20_000, timeout: 30 * time.Minute},
	{name: "invalid shapes", pkg: "./internal/blackbox", tests: names("TestEveryInvalidShapeIsRefused"), timeout: 10 * time.Minute},
	{name: "soak", pkg: "./internal/proof", tests: names("TestSoak"), race: true, timeout: 30 * time.Minute},
	{name: "random traces", pkg: ".", tests: names("TestProp_RandomTraces"), checks: 20_000, timeout: 180 * time.Minute},
	{name: "planted bugs", pkg: "./internal/proof/planted", tests: names("TestNoBugNothingFound TestPlantedBugsAreFound TestRolloutBugsAreFound TestLeavingBugsAreFound TestAuditFindsForgottenWakeUps TestRareBugsAreFound"), timeout: 120 * time.Minute},
	{name: "the judge", pkg: "./internal/proof/judge", tests: names("TestProp_G16NoWorkIsKilled"), timeout: 30 * time.Minute},
	{name: "simulated crashes", pkg: "./internal/proof/crash", tests: names("TestCrashesCostNothing TestCrashesInTrouble TestCrashesEndNoJob TestCrashesWithAnInventory TestCrashesWhileStarting"), timeout: 30 * time.Minute},
	{name: "jobs of a pool", pkg: "./pool", tests: names("TestKills"), timeout: 30 * time.Minute},
	{name: "real crashes", dir: "examples/survive", pkg: ".", tests: names("TestCrash"), timeout: 30 * time.Minute},
	{name: "histories", dir: "internal/histories", pkg: ".", tests: names("TestExecutorIsARegisterWrittenOnce TestExecutorHistoriesCanFail TestDriverHasOneOrder TestDriverHistoriesCanFail"), race: true, timeout: 20 * time.Minute},
	{name: "mutants of the ladder", pkg: ".", tests: names("TestLadderMutants"), timeout: 10 * time.Minute},
	{name: "contract on QEMU", dir: "contrib/libvirt", pkg: "./internal/qemu", tests: names("TestCheck"), cases: 39, timeout: 60 * time.Minute},
	{name: "Debian on QEMU", dir: "contrib/libvirt", pkg: "./internal/qemu", tests: names("TestDebian"), cases: 4, timeout: 30 * time.Minute},
	{name: "contract on Nova", dir: "contrib/openstack", pkg: ".", tests: names("TestCheck"), cases: 37, timeout: 60 * time.Minute},
	{name: "properties of the root module", dir: ".", pkg: "./...", suite: true, timeout: 30 * time.Minute},
	{name: "properties of boltstore", dir: "contrib/boltstore", pkg: "./...", suite: true, timeout: 30 * time.Minute},
	{name: "properties of sshboot", dir: "contrib/sshboot", pkg: "./...", suite: true, timeout: 30 * time.Minute},
	mutants("fold.go", 0),
	mutants("identity.go", 0),
	mutants("backoff.go", 0),
	mutants("executor.go effect.go usercode.go observation.go", 100),
	mutants("pass.go node.go", 100),
	mutants("leave.go leave_brake.go leave_drain.go leave_notice.go leave_record.go node_loss.go pass_brake.go pass_leave.go pass_orphan.go", 100),
	mutants("node_health.go pass_health.go", 30),
	mutants("rollout.go rollout_course.go rollout_fallback.go rollout_role.go pass_rollout.go pass_memory.go pass_fallback.go", 50),
	mutants("pass_gate.go pass_inventory.go store_records.go driver_store.go driver_stall.go", 50),
	mutants("driver.go driver_events.go driver_status.go driver_update.go config.go instant.go", 100),
	fuzz("./internal/blackbox", "FuzzParseShape"),
	fuzz(".", "FuzzShapeJSON"),
	fuzz(".", "FuzzShapeValidate"),
	fuzz(".", "FuzzStateJSON"),
	fuzz(".", "FuzzKeyInjective"),
	fuzz(".", "FuzzName"),
	fuzz("./internal/scenario", "FuzzScenario"),
	fuzz("./internal/trace", "FuzzTrace"),
}

func names(tests string) []string { return strings.Fields(tests) }

// mutants returns a step that tests draw mutants of a file of the root package.
// 0 means all.
func mutants(list string, draw int) step {
	files := names(list)
	return step{name: "mutants of " + files[0], dir: "internal/tools", timeout: 2 * time.Hour, program: append([]string{"./mutate", "-root", "../..", "-draw", strconv.Itoa(draw),
		"-also", "internal/blackbox internal/leaving internal/capacity internal/scenario internal/trouble internal/proof internal/proof/judge", "-slow", slowTests, "-args", "-rapid.seed=1 -rapid.shrinktime=1ns -rapid.nofailfile",
		"-known", "mutate/known.txt"}, files...)}
}

// slowTests run only for mutants that no other test has noticed.
const slowTests = `^(TestExhaustive.*|TestLadderMutants|TestSoak|TestBenchmarksRun|TestBackendOfTheExample|` +
	`TestWrappersKeepTheContract|Example_conformance|TestProp_G.*|TestProp_Random.*|TestEveryInvalid.*|TestTroubleKit.*|TestTroubleRateLimiter.*)$`

func fuzz(pkg, target string) step {
	return step{name: "fuzz " + target, pkg: pkg, tests: names(target), fuzz: time.Minute, timeout: 10 * time.Minute}
}
