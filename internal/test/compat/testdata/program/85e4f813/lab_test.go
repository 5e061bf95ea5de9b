// This file has the commands of the local machines in cluster_test.go, and says what has happened to them.

package compat

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// labScripts are written into the directory of the site, which they find as $LAB.
var labScripts = map[string]string{
	// The command of each fixed group notes its start, with what it has got.
	"member": `echo $$ >"$LAB/pids/$SWACTOR_NODE"
echo "founding=$SWACTOR_FOUNDING index=$SWACTOR_INDEX token=$TOKEN db=$SWACTOR_HOSTS_DB train=$SWACTOR_HOSTS_TRAIN" >>"$LAB/starts/$SWACTOR_NODE"
exec sleep 3600`,
	// The change command keeps the last list that it has seen.
	"change": `cp "$PHONEHOME/members" "$LAB/lists/$SWACTOR_NODE"`,
	// A worker takes the jobs of its group. It finishes its job at SIGTERM, and a job ends when the test says so.
	"worker": `cd "$LAB" || exit
group=${SWACTOR_NODE%-*} stop=
trap 'stop=1; touch "signaled/$AGENT_NAME"' TERM
touch "online/$AGENT_NAME"
while [ -z "$stop" ]; do
	job=$(ls "waiting/$group" | head -n 1)
	if [ -n "$job" ] && [ ! -e "closed/$AGENT_NAME" ] && mv "waiting/$group/$job" "running/$AGENT_NAME"; then
		echo "$AGENT_NAME $TICKET" >>"tries/$job"
		until [ -e "finish/$job" ]; do sleep 1; done
		mv "running/$AGENT_NAME" "done/$job"
	fi
	sleep 1
done`,
	// The job system has all four commands. They run in the directory of the file, and need the secret of their system.
	"queue": `[ "$1" != length ] || exec sh -c 'ls "waiting/$AGENT_GROUP" | wc -l'
[ "$QUEUE_PASSWORD" = secret ] || exit 1
case $1 in
survey)
	agents=
	for name in $(ls registered); do
		state=offline
		[ ! -e "online/$name" ] || state=idle
		[ ! -e "running/$name" ] || state=busy
		agents="$agents${agents:+, }\"$name\": \"$state\""
	done
	echo "{\"waiting\": $(ls "waiting/$AGENT_GROUP" | wc -l), \"agents\": {$agents}, \"free\": {}}"
	;;
enroll) touch "registered/$AGENT_NAME" && echo "TICKET=for $AGENT_NAME" ;;
drain) touch "closed/$AGENT_NAME" && [ ! -e "running/$AGENT_NAME" ] || exit 115 ;;
remove) rm -f "registered/$AGENT_NAME" ;;
esac`,
}

// lab is a site with groups whose machines need each other, or take jobs from a queue.
type lab struct {
	*site
	release, checkout string
	run               p.RunID // of the machines that power switches
	// steady has the slots that nothing may disturb. A step that changes one on purpose calls accept.
	steady map[string]occupant
}

// occupant is the machine of a slot, and how often a fixed group has started its command in that slot.
type occupant struct {
	machine string
	starts  int
}

func newLab(t *testing.T, file string) *lab {
	l := &lab{site: newSite(t), release: *oldService, checkout: *newService, run: "lab", steady: map[string]occupant{}}
	for name, script := range labScripts {
		l.write(name, fmt.Sprintf("#!/bin/sh\nLAB='%s'\n%s\n", l.dir, script))
	}
	for dir := range strings.FieldsSeq("pids starts lists waiting/mail waiting/video running done tries finish registered online closed signaled") {
		must(t, os.MkdirAll(filepath.Join(l.dir, dir), 0o700))
	}
	l.write("secret", "secret\n")
	l.configure(file)
	t.Cleanup(func() {
		if t.Failed() {
			l.logMachines()
		}
	})
	return l
}

func (l *lab) logMachines() {
	for _, machine := range l.machines() {
		lines := slices.Collect(strings.Lines(readIfExists(l.t, l.state+"/machines/"+machine+"/home/log")))
		l.t.Logf("the log of %s ends with:\n%s", machine, strings.Join(lines[max(0, len(lines)-5):], ""))
	}
}

// lines returns the whole lines of a file that a machine appends to.
func (l *lab) lines(name string) []string {
	lines := strings.Split(readIfExists(l.t, filepath.Join(l.dir, name)), "\n")
	return lines[:len(lines)-1]
}

func (l *lab) starts(slot string) []string { return l.lines("starts/" + slot) }

// awaitStart waits for the nth start in a slot, and expects that the command has got the variables in want.
func (l *lab) awaitStart(slot string, n int, want ...string) {
	l.t.Helper()
	l.await(fmt.Sprintf("the command of %s has started %d times", slot, n), func() bool { return len(l.starts(slot)) >= n })
	got := l.starts(slot)[n-1]
	for _, variable := range want {
		if !slices.Contains(strings.Fields(got), variable) {
			l.t.Fatalf("the command of %s has got %s, want %s", slot, got, variable)
		}
	}
}

// crash ends the command in a slot.
func (l *lab) crash(slot string) {
	pid, err := strconv.Atoi(l.lines("pids/" + slot)[0])
	must(l.t, err)
	must(l.t, syscall.Kill(pid, syscall.SIGKILL))
}

// awaitArmed waits until the machines of the slots have a program to run at their next boot.
func (l *lab) awaitArmed(slots ...string) {
	l.t.Helper()
	for _, slot := range slots {
		l.await("the machine of "+slot+" is armed", func() bool {
			programs, err := filepath.Glob(l.state + "/machines/here/*-" + slot + "/per-boot/[^.]*")
			must(l.t, err)
			return slices.ContainsFunc(programs, func(program string) bool {
				info, err := os.Stat(program)
				return err == nil && info.Mode()&0o100 != 0
			})
		})
	}
}

// reboot cuts the power of the machines of the slots, and switches them on again once all are off.
func (l *lab) reboot(slots ...string) {
	l.t.Helper()
	l.power((*localmachine.Provider).SwitchOff, slots...)
	l.power((*localmachine.Provider).SwitchOn, slots...)
}

func (l *lab) power(turn func(*localmachine.Provider, context.Context, p.FollowRequest) error, slots ...string) {
	l.t.Helper()
	provider, err := localmachine.New(localmachine.Config{Dir: l.state + "/machines/here", Env: []string{"PATH=" + l.dir + "/bin:" + os.Getenv("PATH")},
		Script: func(p.CreateLeaseRequest) string { return "" }})
	must(l.t, err)
	var machines []p.FollowRequest
	for m, err := range provider.ListMachines(l.t.Context(), l.run) {
		if must(l.t, err); slices.Contains(slots, string(m.Key.Node)) {
			machines = append(machines, p.FollowRequest{Key: m.Key, Lease: m.Lease})
		}
	}
	l.assert(len(machines) == len(slots), "each slot has one machine")
	for _, machine := range machines {
		l.await("the machine of "+string(machine.Key.Node)+" is switched", func() bool {
			err := turn(provider, l.t.Context(), machine)
			if !errors.Is(err, p.ErrStillWorking) {
				must(l.t, err)
			}
			return err == nil
		})
	}
}

// accept notes the present machines of the slots and their starts. The checkout's command works with both services.
func (l *lab) accept(slots ...string) {
	l.t.Helper()
	for _, slot := range l.ask(l.checkout).Slots {
		if slices.Contains(slots, slot.Node) {
			l.steady[slot.Node] = occupant{slot.Machine.ID, len(l.starts(slot.Node))}
		}
	}
	for _, slot := range slots {
		l.assert(l.steady[slot].machine != "", slot+" has a machine")
	}
}

// expectSteady expects that no machine has been replaced or added, and that no command has started again.
func (l *lab) expectSteady() {
	l.t.Helper()
	now := map[string]occupant{}
	for _, slot := range l.ask(l.checkout).Slots {
		if slot.Machine.ID != "" {
			now[slot.Node] = occupant{slot.Machine.ID, len(l.starts(slot.Node))}
		}
		l.assert(slot.State != "outdated", slot.Node+" is up to date")
	}
	if !maps.Equal(now, l.steady) || len(l.machines()) != len(l.steady) {
		l.t.Fatalf("a machine is replaced, or a command has started again:\ngot  %v\nwant %v\nthe provider has %v", now, l.steady, l.machines())
	}
}

// hosts returns the address of each machine of a group that is up, by its slot.
func (l *lab) hosts(program, group string) map[string]string {
	l.t.Helper()
	hosts := map[string]string{}
	_, out, _ := l.try(program, "hosts "+group) // it fails until the service leads
	for line := range strings.Lines(out) {
		host, slot, _ := strings.Cut(strings.TrimSpace(line), " ")
		hosts[slot] = host
	}
	return hosts
}

// awaitUp waits until a group has so many machines up. It returns their addresses as a variable has them.
func (l *lab) awaitUp(group string, count int) string {
	l.t.Helper()
	var hosts map[string]string
	l.await(fmt.Sprintf("%s has %d machines up", group, count), func() bool {
		hosts = l.hosts(l.checkout, group)
		return len(hosts) == count
	})
	var list []string
	for _, slot := range slices.Sorted(maps.Keys(hosts)) {
		list = append(list, hosts[slot])
	}
	return strings.Join(list, ",")
}

// discover returns what Prometheus gets for the quorum.
func (l *lab) discover() (targets any) {
	l.t.Helper()
	password := strings.TrimSpace(string(read(l.t, l.state+"/page-password")))
	login := http.Header{"Authorization": {"Basic " + base64.StdEncoding.EncodeToString([]byte("prometheus:"+password))}}
	status, text := l.send(&http.Transport{}, "GET", "http://"+l.page+"/members.json?group=db&port=2379", "", login)
	l.assert(status == http.StatusOK && strings.Count(text, ":2379") == 3, "members.json has the members: "+text)
	must(l.t, json.Unmarshal([]byte(text), &targets))
	return targets
}

// startJob submits a job, and returns the name of the agent that has taken it.
func (l *lab) startJob(group, job string) string {
	l.t.Helper()
	l.write("waiting/"+group+"/"+job, "")
	l.await("the job "+job+" runs", func() bool { return len(l.lines("tries/"+job)) > 0 })
	return l.agentOf(job)
}

func (l *lab) agentOf(job string) string { return strings.Fields(l.lines("tries/" + job)[0])[0] }

// finishJob lets a job end, which only the worker that has started it can note.
func (l *lab) finishJob(job string) {
	l.t.Helper()
	l.write("finish/"+job, "")
	l.await("the job "+job+" is done", func() bool { return l.has("done/" + job) })
}
