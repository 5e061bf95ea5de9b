// This file builds the binary of cmd/provisiond, and runs it as a user does.

package jobsystems

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

var (
	// $PROVISIOND can have the absolute path of a binary to test, such as one from make dist.
	binary      = cmp.Or(os.Getenv("PROVISIOND"), must(filepath.Abs("../../../../bin/provisiond")))
	buildBinary = sync.OnceValues(func() ([]byte, error) {
		if os.Getenv("PROVISIOND") != "" {
			return nil, nil
		}
		return exec.Command("go", "build", "-C", "../../../../cmd/provisiond", "-o", binary, ".").CombinedOutput()
	})
)

// withBinary is isolated for a test of provisiond. The build comes first, because it may download modules.
func withBinary(t *testing.T, body func(*testing.T)) {
	isolated(t, func(t *testing.T) {
		require.NoError(t, os.Mkdir(path("machines"), 0o700))
		write(t, "rented", "")
		body(t)
	}, func(t *testing.T) {
		out, err := buildBinary()
		require.NoError(t, err, "%s", out)
	})
}

// process is a command of provisiond that runs in the background.
type process struct {
	t     *testing.T
	log   string // the name of the file with its output
	cmd   *exec.Cmd
	ended chan struct{}
}

// daemon is a service with the file NAME.yaml.
type daemon struct {
	t       *testing.T
	name    string
	service *process
	started int // processes, for the names of their logs
}

func (d *daemon) command(args ...string) *exec.Cmd {
	return exec.Command(binary, append(args, "-config", path(d.name+".yaml"))...)
}

func (d *daemon) write(parts ...string) { write(d.t, d.name+".yaml", strings.Join(parts, "\n")+"\n") }

// do runs a command that has to succeed.
func (d *daemon) do(args ...string) string {
	d.t.Helper()
	p := d.start(args...)
	require.Zero(d.t, p.wait(), p.output())
	return p.output()
}

func (d *daemon) start(args ...string) *process {
	d.started++
	p := &process{t: d.t, log: fmt.Sprintf("%s-%02d-%s.log", d.name, d.started, args[0]), cmd: d.command(args...), ended: make(chan struct{})}
	file := must(os.Create(path(p.log)))
	defer file.Close()
	p.cmd.Stdout, p.cmd.Stderr = file, file
	require.NoError(d.t, p.cmd.Start())
	go func() {
		defer close(p.ended)
		p.cmd.Wait() // wait reports the status
	}()
	return p
}

// run starts the service, and waits until it leads.
func (d *daemon) run() {
	d.t.Helper()
	d.service = d.start("run")
	d.awaitStatus("billed")
}

// status returns "" while the service does not answer.
func (d *daemon) status() string {
	out, err := d.command("status").Output()
	if err != nil {
		return ""
	}
	return string(out)
}

func (d *daemon) awaitStatus(pattern string) {
	d.t.Helper()
	await(d.t, fmt.Sprintf("the status of %s matches %q", d.name, pattern), func() bool {
		require.False(d.t, d.service.hasEnded(), "the service has ended")
		return regexp.MustCompile(pattern).MatchString(d.status())
	})
}

// tearDown gives the command, and calls meanwhile before it waits for the end of the command and the service.
func (d *daemon) tearDown(meanwhile func(*process)) {
	d.t.Helper()
	p := d.start("teardown", "-yes")
	meanwhile(p)
	require.Zero(d.t, p.wait(), p.output())
	require.Contains(d.t, p.output(), "All machines are given back")
	require.Zero(d.t, d.service.wait())
}

func (p *process) output() string { return read(p.t, p.log) }

func (p *process) hasEnded() bool {
	select {
	case <-p.ended:
		return true
	default:
		return false
	}
}

// wait returns the exit status.
func (p *process) wait() int {
	p.t.Helper()
	await(p.t, p.log+" has ended", p.hasEnded)
	return p.cmd.ProcessState.ExitCode()
}

func (p *process) kill() {
	require.NoError(p.t, p.cmd.Process.Kill())
	<-p.ended
}

func (p *process) awaitOutput(pattern string) {
	p.t.Helper()
	await(p.t, fmt.Sprintf("%s matches %q", p.log, pattern), func() bool {
		ended := p.hasEnded()
		matches := regexp.MustCompile(pattern).MatchString(p.output())
		require.True(p.t, matches || !ended, "%s has ended without %q", p.log, pattern)
		return matches
	})
}

// The parts of a file for machines from testdata/bin/rent.
const (
	homeKey      = `home: {url: "https://` + host + `:8443", interval: 3s}`
	providersKey = "providers: {cloud: {command: {program: [rent], shell: true, reads: [image]}}}"
	slurmSystem  = "  cluster: {slurm: {}}"
	giteaKeys    = `  git: {gitea: {url: "` + giteaURL + `", scope: "*", tokenFile: gitea-token}}`
)

// startSlurmForFile starts a cluster with the nodes of cpuGroup.
func startSlurmForFile(t *testing.T) *slurmServer {
	return startCloud(t, []group{cloudGroup("cpu", maxMachines, oneJob)})
}

func startGiteaForFile(t *testing.T) *giteaServer {
	srv := startGitea(t)
	write(t, "gitea-token", srv.token)
	return srv
}

func cpuGroup(image string) string {
	return fmt.Sprintf("  cpu: {shape: {image: %s}, rollout: {haltAfter: 1}, jobs: {system: cluster, node: %q, max: %d, idleTime: %v}}",
		image, oneJob, maxMachines, idleTime)
}

func ciGroup(image string) string {
	return fmt.Sprintf("  ci: {shape: {image: %s}, rollout: {haltAfter: 1}, env: {TEST_PROGRAM: %q}, jobs: {system: git, labels: [%s], max: %d, idleTime: %v}}",
		image, must(os.Executable()), label, maxMachines, idleTime)
}

// billed returns the image and the label of each machine of testdata/bin/rent that matches a pattern.
func billed(t *testing.T, pattern string) (machines []string) {
	number := 0
	for line := range strings.Lines(read(t, "rented")) {
		if number++; exists(path("machines", fmt.Sprint(number))) && regexp.MustCompile(pattern).MatchString(line) {
			machines = append(machines, strings.TrimSpace(line))
		}
	}
	return machines
}
