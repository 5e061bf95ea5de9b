//go:build linux

package statedirs

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

var (
	recordedRelease = flag.String("record", "", "record the fixtures of this `release`")
	recordedProgram = flag.String("provisiond", "", "the absolute `path` of that release's provisiond")
)

// fileHead begins each recorded file. Its arguments are the host of the lab and the version, if there is one.
const fileHead = `%[2]srun: lab
home: {url: "https://` + homeHost + homePort + `", listen: "%[1]s` + homePort + `", interval: 2s}
page: {listen: "%[1]s` + pagePort + `"}
`

func TestRecord(t *testing.T) {
	if *recordedRelease == "" || *recordedProgram == "" {
		t.Skip("it needs -record and -provisiond")
	}
	recorders := map[string]func(*lab) notes{}
	for name, s := range scenarios {
		if s.arrange != nil {
			recorders[name] = func(l *lab) notes { return l.record(s) }
		}
	}
	for name, s := range stoppedScenarios {
		recorders[name] = func(l *lab) notes {
			s.prepare(l)
			l.writeFile(3, s.file)
			s.record(l)
			return notes{}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(recorders)) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			fixture := *recordedRelease + "-" + name
			archive := "testdata/" + fixture + ".tar.xz"
			if _, err := os.Stat(archive); err == nil {
				t.Skip(archive, "exists")
			}
			l := newLab(t, *recordedProgram, fixture)
			l.pack(archive, recorders[name](l))
		})
	}
}

// writeFile completes the file of a scenario. A version of 0 leaves that key out.
func (l *lab) writeFile(version int, file string) {
	key := ""
	if version != 0 {
		key = fmt.Sprintln("version:", version)
	}
	l.write("provisiond.yaml", fmt.Sprintf(fileHead, l.host, key)+strings.ReplaceAll(file, "@mocks", l.host+mocksPort))
}

// record plays a scenario, and then ends the service and the machines at once.
func (l *lab) record(s scenario) (n notes) {
	l.writeFile(s.version, s.file)
	l.write("secret", "secret\n")
	s.arrange(l)

	l.freeze()
	l.settle()
	n = notes{Status: []byte(l.statusText()), Tapes: tapes{}}
	l.kill()

	userData := map[machine]string{} // a machine loses it with its power
	for _, m := range l.machines() {
		if m.isOn() {
			userData[m] = readIfExists(l.t, m.dir+"/boot")
		}
	}
	l.switchOff(l.machines()...)
	defer l.relay.lock()()
	for m, script := range userData {
		tape := l.relay.heard[m.key.Token()]
		l.assert(tape != nil, "%s has reported", m.slot())
		tape.UserData, n.Tapes[m.key.Token()] = script, tape
	}
	return n
}

// settle gives the service time to store its memos, and each machine to report its last state. Nothing shows when they have.
func (l *lab) settle() {
	until := time.Now().Add(10 * time.Second)
	l.await("the fleet has settled", func() bool { return time.Now().After(until) })
}
