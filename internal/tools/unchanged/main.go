// Unchanged prints the parts of the project whose tests with real servers or in real time CI can skip,
// because neither the part nor its kit has changed since a commit that passed them.
//
//	unchanged -root DIR -since 'COMMIT [NAME=COMMIT]...'
//
// A part whose tests have passed on a later commit than the others is named with that commit.
// The names go to standard output, for the Makefile's SKIP, and the reason for each decision
// goes to standard error. If git cannot tell, as in a shallow clone, nothing is skipped.
package main

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// A suite is the tests of one part against its real server, or in real time.
type suite struct {
	dir string   // of that part
	kit []string // git pathspecs of the code that it is built on and checked with
}

func (s suite) name() string { return path.Base(s.dir) }

// commitIn returns the commit of a baseline that applies to the suite, or "".
func (s suite) commitIn(baseline string) (commit string) {
	for word := range strings.FieldsSeq(baseline) {
		if own, isOwn := strings.CutPrefix(word, s.name()+"="); isOwn {
			return own
		} else if !strings.Contains(word, "=") {
			commit = word
		}
	}
	return commit
}

// The rest of the library is in no kit. Nearly every commit changes it, and the tests in
// virtual time and those of provisiond, which always run, cover its use of these parts.
var (
	storeKit    = []string{"store.go", "fakebackend"}
	providerKit = []string{"backend.go", "fakebackend", "internal/test/answers", "contrib/sshboot",
		":(exclude)contrib/sshboot/providertest/trouble"} // it runs in virtual time, so no real server meets it
	agentKit = []string{"internal/test/e2e/jobsystems", "internal/scaling/registration", "internal/supervise/shell", "internal/scaling/sizing", "phonehome",
		"contrib/command", "cmd/provisiond/examples"}
	guestKit = []string{"internal/test/e2e/guest", "internal/supervise/shell", "contrib/sshboot", "contrib/ec2", "contrib/gce", "members/boot.go", "members/scripts"}
	// The examples run their machines as local processes.
	exampleKit = []string{"phonehome", "internal/supervise/shell"}
)

var suites = []suite{
	{"contrib/azure", providerKit},
	{"contrib/command", slices.Concat(providerKit, []string{"contrib/hetzner", "internal/test/e2e/clouds/hetzner/hcloud"})},
	{"contrib/ec2", providerKit},
	{"contrib/gce", providerKit},
	{"contrib/hetzner", providerKit},
	{"contrib/libvirt", providerKit},
	{"contrib/openstack", providerKit},
	{"contrib/vastai", providerKit},
	{"contrib/vsphere", providerKit},
	{"contrib/pgstore", storeKit},
	{"contrib/replicas", storeKit},
	{"contrib/kube", slices.Concat(storeKit, []string{"clusters", "condition"})},
	{"contrib/alerttest", []string{"contrib/prometheus", "metrics", "internal/conditions"}}, // it runs the rule engine of Prometheus
	{"agents", agentKit},
	{"phonehome", guestKit},
	{"cmd/provisiond", []string{":(exclude)cmd/provisiond/*_test.go", ":(exclude)cmd/provisiond/*testdata*"}}, // its own tests always run
	{"internal/test/e2e/cluster", []string{"members/scripts", "phonehome/scripts", "internal/supervise/shell"}},
	{"internal/test/e2e/page", []string{"status"}},
	{"internal/test/e2e/outage", []string{"contrib/alerttest", "contrib/prometheus", "contrib/pgstore"}},
	{"examples/dbaas", slices.Concat(exampleKit, []string{"clusters", "members/scripts"})},
	{"examples/kubernetes", []string{"clusters", "members/scripts", "phonehome/localmachine", ":(exclude)clusters/*_test.go"}},
	{"examples/operator", slices.Concat(exampleKit, []string{"contrib/kube"})},
	{"examples/runners", slices.Concat(exampleKit, []string{"pool"})},
	{"examples/sshfleet", []string{"contrib/sshboot"}},
	{"examples/survive", storeKit},
	{"internal/test/bench/peers", []string{"internal/test/bench/measure"}},      // its benchmark takes minutes to build
	{"internal/tools/userbuild", []string{"internal/tools/release", "*go.mod"}}, // it compiles the library anew for each module proxy
}

func main() {
	root := flag.String("root", ".", "root of the repository")
	since := flag.String("since", "", "a commit that passed all suites")
	flag.Parse()
	fmt.Println(strings.Join(checkout(*root).skippable(*since, os.Stderr), " "))
}

// checkout is the root directory of a working tree.
type checkout string

// skippable returns the parts whose suites need not run, and writes each decision to log.
func (c checkout) skippable(baseline string, log io.Writer) (names []string) {
	for _, s := range suites {
		since := s.commitIn(baseline)
		switch file, err := c.firstChange(since, append([]string{s.dir}, s.kit...)); {
		case err != nil:
			fmt.Fprintf(log, "%s: running all tests, because the comparison with %q failed: %v\n", s.name(), since, err)
		case file != "":
			fmt.Fprintf(log, "%s: running all tests, because %s has changed since %s\n", s.name(), file, since)
		default:
			fmt.Fprintf(log, "%s: SKIPPING the tests with a real server or in real time, because it is unchanged since %s; make verify runs them\n", s.name(), since)
			names = append(names, s.name())
		}
	}
	return names
}

// firstChange returns a file among paths whose change a test could notice, or "" if there is none.
// It compares the working tree, so uncommitted changes count.
func (c checkout) firstChange(since string, paths []string) (string, error) {
	paths = slices.Concat([]string{"--", ":(exclude)*.md"}, paths)
	diff, err := c.git(append([]string{"diff", "--raw", "--no-renames", "-z", since + "^{commit}"}, paths...)...)
	if err != nil {
		return "", err
	}
	// Each file has two entries: ":OLDMODE NEWMODE OLDBLOB NEWBLOB STATUS", and its name.
	for entries := strings.Split(diff, "\x00"); len(entries) >= 2; entries = entries[2:] {
		fields, name := strings.Fields(entries[0][1:]), entries[1]
		if fields[0] != fields[1] { // it is new, is gone or has another mode
			return name, nil
		}
		before, err := c.git("cat-file", "blob", fields[2])
		if err != nil {
			return "", err
		}
		after, err := os.ReadFile(filepath.Join(string(c), name))
		if err != nil {
			return "", err
		}
		if significant(name, before) != significant(name, string(after)) {
			return name, nil
		}
	}
	untracked, err := c.git(append([]string{"ls-files", "--others", "--exclude-standard", "-z"}, paths...)...)
	name, _, _ := strings.Cut(untracked, "\x00")
	return name, err
}

func (c checkout) git(args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("git", args...)
	cmd.Dir, cmd.Stderr = string(c), &stderr
	out, err := cmd.Output()
	if err != nil {
		reason, _, _ := strings.Cut(stderr.String(), "\n")
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, reason)
	}
	return string(out), nil
}
