// This file starts the checkout on a kept state directory of the release. The sample is what a power cut has left of the
// service and of its local machines, so those boot from the release's files and then get the checkout's scripts.

package compat

import (
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/swactor/provisioning/phonehome/localmachine"
)

var sample = flag.String("sample", "", "the archive with a state directory of the release")

// retainedGroup leaves the file before the power cut.
const retainedGroup = "  archive: {count: 1, membership: quorum, healthCommand: ['true'], command: [database]}\n"

// sampleFile brings about each memo. The worker of stuck takes no job, and no group rents from aws.
var sampleFile = "version: 2\n" + strings.Replace(labHead, "groups:\n", "  aws: {ec2: {region: eu-west-1}}\ngroups:\n", 1) + onLocalMachines(retainedGroup+
	`  db: {count: 1, membership: quorum, command: [database], healthCommand: ["true"], secretFiles: {TOKEN: secret}, userDataFile: setup}
  render: {count: 2, task: {}, command: [share], userDataFile: setup}
  prepare: {count: 1, task: {}, command: [share]}
  broken: {count: 1, task: {maxRestarts: 0}, command: [share]}
  stuck: {needs: [db], command: [sleep, "3600"], jobs: {max: 1}}
`) + `systems:
  queue: {command: {survey: [echo, "1"], enroll: [echo, A=b]}}
`

func onLocalMachines(groups string) string {
	return strings.ReplaceAll(groups, "}\n", ", provider: here}\n")
}

// sampleSlots are those that come back from a reboot.
var sampleSlots = []string{"archive-0", "db-0", "render-0", "render-1"}

// sampleRecords has a pattern for each record that the sample is kept for.
var sampleRecords = map[string]string{
	"shape": `"retained":\[.*"archive"`, "memo/members/db/state": `"wasUp":true`, "memo/members/broken/task": `"status":7`,
	"memo/agents-still/stuck/": `"alarm":`, "memo/provisiond/old-secrets": `"db":`,
}

func (l *lab) expectRecords(patterns map[string]string) {
	records := l.records()
	for key, pattern := range patterns {
		l.assert(regexp.MustCompile(pattern).Match(records[key]), fmt.Sprintf("the record %s has %s: %.500q", key, pattern, records[key]))
	}
}

// TestRecordSample takes long, because a queue has to stand still for five minutes.
func TestRecordSample(t *testing.T) {
	l := newTaskLab(t, sampleFile)
	l.checkout = l.release
	l.end(0, "prepare-0")
	l.end(7, "broken-0")
	l.start(l.release)
	l.awaitGone(1, "prepare-0", "broken-0")
	l.awaitUp("archive", 1)
	l.awaitUp("render", 2)
	l.awaitReady(l.release, "stuck")
	l.awaitArmed(sampleSlots...)
	l.edit(onLocalMachines(retainedGroup), "")
	l.write("secret", "renewed\n")
	l.expect(0, l.release, "reload")
	for !strings.Contains(l.expect(0, l.release, "status -json"), "needsProbe") {
		time.Sleep(5 * time.Second)
	}
	time.Sleep(5 * time.Second) // the memo follows the status

	l.stop(syscall.SIGKILL)
	l.end(0, "render-1") // only its disk knows that
	time.Sleep(10 * time.Second)
	l.power((*localmachine.Provider).SwitchOff, append([]string{"stuck-0"}, sampleSlots...)...)
	l.expectRecords(sampleRecords)
	l.saveSample("setup")
}

// saveSample packs the state of the lab, and some more of its files.
func (l *lab) saveSample(more ...string) {
	l.relocate(strings.NewReplacer(l.dir, "@dir", l.home, "@home", l.page, "@page"))
	l.tar(append([]string{"-caf", *sample, "--exclude=socket", "provisiond.yaml", "provisiond.state", "starts", "secret"}, more...)...)
}

// relocate rewrites the paths and addresses in the file and on the machines. The store stays as the release wrote it.
func (l *lab) relocate(r *strings.Replacer) {
	for _, root := range []string{l.dir + "/provisiond.yaml", l.state + "/machines"} {
		must(l.t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Type() == fs.ModeSymlink {
				return relocateLink(path, r)
			}
			if err != nil || !entry.Type().IsRegular() {
				return err
			}
			switch entry.Name() {
			case "log": // the service has offsets into it
				return nil
			case ".swactor-spare": // it only holds room, and its random bytes would be most of the archive
				return os.WriteFile(path, make([]byte, len(read(l.t, path))), 0)
			case "mark": // copies of a machine would end each other's processes
				return os.Remove(path)
			}
			return os.WriteFile(path, []byte(r.Replace(string(read(l.t, path)))), 0)
		}))
	}
}

func relocateLink(path string, r *strings.Replacer) error {
	target, err := os.Readlink(path)
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return os.Symlink(r.Replace(target), path)
}

func (l *lab) tar(args ...string) {
	if out, err := exec.Command("tar", append([]string{"-C", l.dir}, args...)...).CombinedOutput(); err != nil {
		l.t.Fatalf("tar: %v\n%s", err, out)
	}
}

func openSample(t *testing.T) *lab {
	l := newTaskLab(t, "")
	l.loadSample(sampleRecords)
	return l
}

func (l *lab) loadSample(records map[string]string) {
	l.tar("-xf", *sample)
	l.relocate(strings.NewReplacer("@dir", l.dir, "@home", l.home, "@page", l.page))
	l.expectRecords(records)
}

func TestSample(t *testing.T) {
	for name, version := range map[string]string{"unchanged": secondVersion, "version-3": thirdVersion} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := openSample(t)
			l.edit(secondVersion, version)
			l.continueSample()
		})
	}
	t.Run("only-results", func(t *testing.T) { // as after the restore of an older backup
		t.Parallel()
		l := openSample(t)
		must(t, os.Remove(l.state+"/store.db"))
		must(t, os.RemoveAll(l.state+"/machines"))
		l.start(l.checkout)
		l.expectEndedTasks()
	})
}

func (l *lab) expectEndedTasks() {
	l.expect(0, l.checkout, "wait prepare -timeout 1m")
	l.expect(7, l.checkout, "wait broken -timeout 1m")
	l.expectOutput(l.checkout, "prepare-0")
	l.expectAtMost(1, "prepare-0")
	l.expectAtMost(1, "broken-0")
}

func (l *lab) continueSample() {
	choices := l.choices()
	l.expectEndedTasks() // while the service is stopped
	l.start(l.checkout)
	l.ask(l.checkout)
	l.power((*localmachine.Provider).SwitchOn, sampleSlots...)

	l.awaitGone(1, "render-1")
	l.awaitStart("db-0", 2, "founding=0", "data=rows", "token=renewed")
	l.awaitUp("db", 1)
	l.awaitStart("render-0", 2, "index=0", "count=2") // the power cut has ended its first try
	l.end(0, "render-0")
	l.awaitGone(2, "render-0")
	l.expect(0, l.checkout, "wait render")
	l.expectOutput(l.checkout, "render-1")
	l.expectEndedTasks()
	l.expect(1, l.checkout, "status -check")

	l.edit("groups:\n", "groups:\n"+onLocalMachines(retainedGroup))
	l.expect(0, l.checkout, "reload")
	l.awaitUp("archive", 1)
	l.awaitStart("archive-0", 2, "founding=0", "data=rows")
	l.expectAtMost(2, "archive-0")
	l.expectAtMost(2, "db-0")
	l.stop(syscall.SIGKILL)
	same(l.t, "choices", choices, l.choices())
}
