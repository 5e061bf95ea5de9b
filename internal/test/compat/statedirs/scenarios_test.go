//go:build linux

// This file has the states in which a release is recorded, and what has to work after the takeover of each.

package statedirs

import (
	"os"
	"strings"

	"github.com/swactor/provisioning"
)

type scenario struct {
	version int    // of the file; 0 leaves the key out
	file    string // without fileHead. It has no deadline, which would pass while the fixture is kept
	// arrange brings the release's service into the state to record. A machine that stays may start its command only once.
	// It is nil if only earlier releases have the scenario, because all versions of a file are now read by the same rules.
	arrange func(*lab)
	// proceed runs after the takeover, and gives the old scripts work. Any slot that it disturbs unannounced fails the test.
	proceed func(*lab)
}

var scenarios = map[string]scenario{
	"runners":    {0, runnersFile, nil, proceedRunners},
	"runners-3":  {3, strings.Replace(runnersFile, "env: {BROKEN", "inPlace: false, env: {BROKEN", 1), arrangeRunners, proceedRunners},
	"cluster-1":  {0, clusterFile, nil, proceedCluster},
	"cluster-2":  {2, clusterFile, nil, proceedCluster},
	"cluster-3":  {3, clusterFile, arrangeCluster, proceedCluster},
	"cloud-1":    {0, cloudFile, nil, proceedCloud(publicNetwork)},
	"cloud-2":    {2, cloudFile, nil, proceedCloud(privateNetwork)},
	"cloud-3":    {3, strings.Replace(cloudFile, "task: {}", "task: {maxDuration: never}", 1), arrangeCloud, proceedCloud(privateNetwork)},
	"tasks-2":    {2, tasksFile + plainTasks, nil, proceedTasks},
	"tasks-3":    {3, tasksFile + tasksWithOutputs, arrangeTasks, proceedTasksWithOutputs},
	"switchover": {3, switchoverFile, arrangeSwitchover, proceedSwitchover},
	"unreplaced": {3, unreplacedFile, arrangeUnreplaced, proceedUnreplaced},
	"choices":    {3, choicesFile, arrangeChoices, proceedChoices},
}

const localProvider = "providers:\n  here: {local: {}}\n"

// submit adds a job to the queue of the workers.
func (l *lab) submit(job string) {
	l.write("submitted", job)
	must(l.t, os.Rename(l.dir+"/submitted", l.dir+"/waiting/"+job))
}

// finish lets a job end, which it can do only if its worker still runs.
func (l *lab) finish(job string) {
	l.t.Helper()
	l.write("finish/"+job, "")
	l.await("the job "+job+" is done", func() bool { return l.has("done/" + job) })
}

func isBusy(s slotStatus) bool    { return s.State == "ready" && s.Activity == "busy" }
func isStopped(s slotStatus) bool { return s.State == "ready" && s.Power == "stopped" }

func (l *lab) awaitHalted(group string) {
	l.t.Helper()
	l.await("the rollout of "+group+" has halted", func() bool {
		return l.status().group(group).Halted > 0 && len(l.machinesIn(group+"-0", group+"-1")) == 1
	})
}

// runnersFile has only keys of the first provisiond. The group web has user data, and the rollout of halted fails.
// The runners are one with a job, and a stopped one in the reserve.
const runnersFile = localProvider + `systems:
  git: {gitea: {url: "http://@mocks", scope: acme, tokenFile: secret}}
groups:
  web: {count: 1, command: [member], readyCommand: ["true"], userDataFile: user-data}
  halted: {count: 1, command: [member], env: {BROKEN: ""}, rollout: {haltAfter: 1}}
  ci: {command: [worker], secretFiles: {TOKEN: secret}, jobs: {labels: [linux], max: 2, reserve: 1, idleTime: 1s}}
`

func arrangeRunners(l *lab) {
	l.write("user-data", "#!/bin/sh\ntrue\n")
	l.submit("long")
	l.start()
	l.awaitReady("web-0")
	l.awaitReady("halted-0")
	l.edit(`BROKEN: ""`, `BROKEN: "yes"`)
	l.expect(0, "reload")
	l.awaitHalted("halted")
	l.awaitSlot("a runner is busy", isBusy)
	l.awaitSlot("a runner is stopped", isStopped)
}

func proceedRunners(l *lab) {
	l.expect(0, "reload") // it reads the user data again
	l.expect(0, "wait web")
	stopped := l.awaitSlot("a runner is stopped", isStopped)
	starts := len(l.history(stopped.Node))
	l.allow("ci")
	l.submit("next")
	l.awaitStart(stopped.Node, starts+1, "token=secret")
	l.assert(l.status().slot(stopped.Node).Machine.ID == stopped.Machine.ID, "the next job gets the machine that the release has stopped")
	l.finish("long")
	l.finish("next")
}

// clusterFile has a group of each membership, one that needs another, and a queue whose worker has a job.
const clusterFile = localProvider + `systems:
  mail: {command: {survey: [queue, survey], enroll: [queue, enroll], drain: [queue, drain], remove: [queue, remove]}}
groups:
  db: {count: 3, membership: quorum, command: [database], healthCommand: ["true"], secretFiles: {TOKEN: secret}}
  train: {count: 2, membership: gang, command: [member]}
  app: {count: 1, needs: [db], command: [member], secretFiles: {TOKEN: secret}}
  mail: {command: [worker], jobs: {max: 1}}
`

func arrangeCluster(l *lab) {
	l.submit("letter")
	l.start()
	l.awaitUp("db", 3)
	l.awaitUp("train", 2)
	l.awaitUp("app", 1)
	l.awaitSlot("the worker is busy", isBusy)
	l.freeze()
	l.settle()
	l.expect(0, "backup backup")
}

func proceedCluster(l *lab) {
	l.expect(0, "wait db")
	l.expect(0, "wait app")

	// A command starts again even without an answer, but then with its old secret.
	l.write("secret", "renewed\n")
	l.expect(0, "reload")
	l.allowRestart("app-0", "train-0", "train-1")
	l.allow("mail")
	l.crash("app-0")
	l.crash("train-1")
	l.expect(0, "drain mail-0")
	l.finish("letter")

	var members []string
	for line := range strings.Lines(l.expect(0, "hosts db")) {
		members = append(members, strings.Fields(line)[0])
	}
	l.awaitStart("app-0", 2, "token=renewed", "db="+strings.Join(members, ","))
	l.awaitStart("train-0", 2, "index=0")
	l.awaitStart("train-1", 2, "index=1")
	l.await("the worker is given back", func() bool { return len(l.machinesIn("mail-0")) == 0 })

	l.allow("app") // it gets the new address
	l.rebootDatabase("db-2", "token=renewed")
	l.awaitUp("db", 3)
}

// cloudFile leaves the kind of address open, whose default has changed. Its node of Slurm runs the configless start script.
// A new file could not have the task, which lacks maxDuration.
const cloudFile = `providers:
  aws: {ec2: {region: eu-west-1}}
systems:
  hpc: {slurm: {mungeKeyFile: munge.key}}
groups:
  head: {count: 1, shape: &shape {image: ami-0a1b2c3d, instanceType: t3.small}, command: [member]}
  cpu: {shape: *shape, jobs: {node: CPUs=1, max: 1}}
  prepare: {count: 1, shape: *shape, command: [share], task: {}}
`

func arrangeCloud(l *lab) {
	l.write("munge.key", strings.Repeat("key ", 16))
	l.end(0, "prepare-0")
	l.start()
	l.awaitReady("head-0")
	l.awaitSlot("the node is busy", isBusy)
	l.awaitGone("prepare-0", 1)
}

// proceedCloud expects that a new machine gets the same kind of address as those of the release.
func proceedCloud(network string) func(*lab) {
	return func(l *lab) {
		l.expect(0, "wait head")
		l.expect(0, "wait prepare")
		l.expectLog("prepare-0")
		old := l.awaitReady("head-0").Machine
		l.allow("head")
		l.expect(0, "drain head-0")
		next := l.awaitSlot("head has a new machine", func(s slotStatus) bool {
			return groupOf(s.Node) == "head" && s.State == "ready" && s.Machine.ID != old.ID
		}).Machine
		l.assert(strings.HasPrefix(old.Address, network) && strings.HasPrefix(next.Address, network), "%s and %s are in %s", old.Address, next.Address, network)
		l.assert(!l.has("slurm-updates"), "the node of Slurm is left alone: %s", l.read("slurm-updates"))
	}
}

// lackedQuorum leaves tasksFile before the recording ends, so only an earlier file in the store describes it.
const lackedQuorum = `  archive: {count: 1, membership: quorum, command: [database], healthCommand: ["true"]}
`

// In tasksFile, new user data has been rolled out to web, and has halted the rollout of halted.
const tasksFile = localProvider + "groups:\n" + lackedQuorum + `  web: {count: 1, command: [member], userDataFile: web-data}
  halted: {count: 1, command: [member], userDataFile: halted-data, rollout: {haltAfter: 1}}
  broken: {count: 1, command: [share], task: {maxRestarts: 0}}
`

// The task prepare has succeeded, and render is half done.
const (
	plainTasks = `  prepare: {count: 1, command: [share], task: {}, userDataFile: task-data}
  render: {count: 2, command: [share], task: {}}
`
	tasksWithOutputs = `  prepare: {files: app, command: produce, task: {outputs: results}, userDataFile: task-data}
  render: {count: 2, files: app, command: produce, task: {outputs: results}}
`
)

func arrangeTasks(l *lab) {
	for _, name := range []string{"web-data", "halted-data", "task-data"} {
		l.write(name, "#!/bin/sh\ntrue\n")
	}
	l.write("app/page", "first")
	l.end(0, "prepare-0", "render-1")
	l.end(7, "broken-0")
	l.start()
	for _, group := range []string{"archive", "web", "halted"} {
		l.awaitUp(group, 1)
	}
	for _, slot := range []string{"prepare-0", "render-1", "broken-0"} {
		l.awaitGone(slot, 1)
	}
	l.awaitStart("render-0", 1)

	old := l.machineIn("web-0")
	l.edit(lackedQuorum, "")
	l.write("web-data", "#!/bin/sh\n: second\n")
	l.write("halted-data", "#!/bin/sh\nexit 1\n")
	l.expect(0, "reload")
	l.awaitHalted("halted")
	l.await("web has only a new machine", func() bool {
		now := l.machinesIn("web-0", "web-1")
		return len(now) == 1 && now[0] != old && now[0].slot() == "web-0"
	})
	l.awaitReady("web-0")
	l.write("starts/web-0", l.history("web-0")[1]+"\n") // a playback has only the last machine of a slot
}

func proceedTasks(l *lab) {
	l.expect(0, "wait prepare")
	l.expect(7, "wait broken")
	l.expectLog("prepare-0")
	l.expectLog("render-1")

	l.edit("groups:\n", "groups:\n"+lackedQuorum)
	l.expect(0, "reload") // it also reads the user data again
	l.awaitUp("archive", 1)

	l.allow("render-0")
	l.end(0, "render-0")
	l.rebootDatabase("archive-0")
	l.awaitGone("render-0", 1)
	l.expect(0, "wait render")
	l.expectLog("render-0")
}

func proceedTasksWithOutputs(l *lab) {
	proceedTasks(l)
	l.expectOutputs("prepare", 1)
	l.expectOutputs("render", 2)
}

// In switchoverFile, moved has ended up in its extra slot, and moving is in the middle of its hand-over.
const switchoverFile = localProvider + `groups:
  moved: &database {count: 1, membership: quorum, switchover: true, command: database, healthCommand: "true", leaveCommand: hand-over}
  moving: *database
`

func arrangeSwitchover(l *lab) {
	l.write("hold/moving-0", "")
	l.start()
	for _, group := range []string{"moved", "moving"} {
		l.expect(0, "wait "+group)
		l.expect(0, "drain "+group+"-0")
	}
	l.awaitStart("moving-0", 2, "hand-over")
	l.awaitGone("moved-0", 2)
}

func proceedSwitchover(l *lab) {
	clientsGet := func(slot string) bool { return strings.HasSuffix(l.expect(0, "hosts "+groupOf(slot)), " "+slot+"\n") }
	l.assert(clientsGet("moved-1") && clientsGet("moving-0"), "the clients keep their addresses")
	l.allow("moving-0")
	l.remove("hold/moving-0")
	l.await("the clients get the successor", func() bool { return clientsGet("moving-1") })
	l.awaitGone("moving-0", 2)
}

// In unreplacedFile, a deploy has lost its canary while the provider is sold out. So it must not pick another.
const unreplacedFile = `providers:
  aws: {ec2: {region: eu-west-1, address: private}}
groups:
  web:
    count: 2
    shape: {image: ami-0a1b2c3d, instanceType: t3.small}
    files: app
    command: serve
    readyCommand: is-ready
    health: {maxUnreplaced: 1, toleranceSeconds: 3m}
`

func arrangeUnreplaced(l *lab) {
	l.write("app/page", "first")
	l.start()
	l.expect(0, "wait web")
	l.write("sold-out", "")
	l.write("hold/ready-second", "")
	l.write("app/page", "second")
	l.expect(0, "reload web")
	canary := l.awaitSlot("a machine is the canary", func(s slotStatus) bool { return len(l.history(s.Node)) == 2 })
	lost := l.machineIn(canary.Node)
	must(l.t, l.providerOf(lost).DestroyLease(l.t.Context(), provisioning.DestroyLeaseRequest{Key: lost.key}))
	l.awaitSlot("the canary is suspected", func(s slotStatus) bool { return s.State == "suspected" })
	l.await("the canary counts as unreplaced", func() bool { return l.status().group("web").Unreplaced == 1 })
}

func proceedUnreplaced(l *lab) {
	l.allow("web")
	l.remove("hold/ready-second")
	l.remove("sold-out")
	l.expect(0, "retry web")
	l.await("the canary is replaced", func() bool {
		web := l.status().group("web")
		return web.Up == 2 && web.Unreplaced == 0
	})
}
