//go:build linux

// This file has the fixtures that need no running machine, and so have no tape. Each keeps machines from being forgotten or cut off.

package statedirs

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"testing"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/internal/test/compat/postgres"
)

// A stoppedScenario records a state directory, and checks what a command makes of it.
type stoppedScenario struct {
	prepare func(*lab) // comes before both
	file    string     // without fileHead
	record  func(*lab)
	check   func(*lab)
}

var stoppedScenarios = map[string]stoppedScenario{
	"tryout":      {func(l *lab) { l.identityDir = "check" }, tryoutFile, killTryout, endTryout},
	"renamed-run": {func(l *lab) { l.state = l.dir + "/.git/provisiond/provisiond.state" }, postgresFile, runOnPostgres, refuseNewName},
	"link":        {func(*lab) {}, linkFile, runViaSSH, spellOutURL},
}

// stoppedFixtures has those scenarios for each release.
var stoppedFixtures = map[string][]string{
	"0b19f77b": {"tryout", "renamed-run", "link"},
}

func TestStopped(t *testing.T) {
	t.Parallel()
	for _, release := range slices.Sorted(maps.Keys(stoppedFixtures)) {
		for _, name := range stoppedFixtures[release] {
			t.Run(release+"-"+name, func(t *testing.T) {
				t.Parallel()
				program, err := buildCheckout()
				must(t, err)
				l := newLab(t, program, release+"-"+name)
				stoppedScenarios[name].prepare(l)
				l.unpack(release + "-" + name)
				stoppedScenarios[name].check(l)
			})
		}
	}
}

// The machine of tryoutFile never passes its check, so "check -rent" keeps waiting.
const tryoutFile = localProvider + `groups:
  web: {count: 1, command: [member], healthCommand: ["false"]}
`

// tryoutMachine reads the store of the tryout, because only that has the random name of its run.
func (l *lab) tryoutMachine() machine {
	billed, err := provisioning.BilledInStore(l.t.Context(), boltstore.ReadOnly(l.state+"/check.db"))
	must(l.t, err)
	l.assert(len(billed) == 1, "the tryout has one machine: %v", billed)
	return machine{l.state + "/machines/here/" + billed[0].Key.Label(), billed[0].Key}
}

func killTryout(l *lab) {
	l.spawn("check -rent web")
	l.awaitStart("web-0", 1)
	l.settle()
	l.kill()
	l.switchOff(l.tryoutMachine())
}

// endTryout expects that a teardown gives the machine back. The lab is not where the store was written, so the teardown first has to
// hear that machine, which takes the identity of the tryout.
func endTryout(l *lab) {
	m := l.tryoutMachine()
	l.t.Cleanup(func() { l.switchOff(m) })
	l.relay.connect()
	must(l.t, l.providerOf(m).SwitchOn(l.t.Context(), provisioning.FollowRequest{Key: m.key}))

	l.expect(0, "teardown -yes")
	_, err := os.Stat(m.dir)
	l.assert(os.IsNotExist(err), "the machine of the tryout is given back")
}

const postgresFile = localProvider + `store: {postgresFile: database}
groups:
  web: {count: 1, command: [member]}
`

// runOnPostgres runs a service in a repository, so its state directory is below .git.
func runOnPostgres(l *lab) {
	l.git("init", "--quiet", "--template=")
	server := postgres.Start(l.t)
	database := server.Create(l.t, "")
	l.write("database", server.Address(database))
	l.start()
	l.awaitReady("web-0")
	l.kill()
	l.switchOff(l.machines()...)
	l.remove("database")
	l.write("dump.sql", server.Dump(l.t, database))
}

// refuseNewName expects that only the file "run" keeps another name from renting a second fleet.
func refuseNewName(l *lab) {
	server := postgres.Start(l.t)
	l.write("database", server.Address(server.Create(l.t, l.read("dump.sql"))))
	l.edit("run: lab", "run: other")
	l.expect(1, "check")
	must(l.t, os.Remove(l.state+"/run"))
	l.expect(0, "check")
}

// linkFile asks for no machine, because that would dial a fixed port of this computer.
const linkFile = localProvider + `groups:
  web: {count: 0, command: [member]}
`

// runViaSSH leaves home.url to its default, and keeps the URL that the service logs for its machines in the file "url".
func runViaSSH(l *lab) {
	l.edit(`url: "https://`+homeHost+homePort+`"`, "via: ssh")
	l.start()
	l.kill()
	url := regexp.MustCompile(`https://127\.0\.0\.1:\d+`).FindString(l.read("log"))
	l.assert(url != "", "the log names the URL of the machines")
	l.write("url", url)
}

// spellOutURL expects that the default is still the URL of the release, because a reload refuses any other.
func spellOutURL(l *lab) {
	l.start()
	l.edit("via: ssh", `via: ssh, url: "`+l.read("url")+`"`)
	l.expect(0, "reload")
	l.edit(l.read("url"), "https://127.0.0.1"+homePort)
	l.expect(1, "reload")
}
