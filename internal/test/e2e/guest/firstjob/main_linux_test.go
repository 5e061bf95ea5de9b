//go:build proof

// Package firstjob follows the examples of provisiond on a stock Debian. make verify runs it. Beside what package
// guest needs, it takes Debian's packages dpkg-dev, munge, slurm-client and slurmctld.
package firstjob

import (
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

const (
	root     = "../../../../../"
	examples = root + "cmd/provisiond/examples/"
	// patience is far above the longest wait on a busy computer. Only a failing test uses it up.
	patience = 6 * time.Minute
)

func TestMain(m *testing.M) {
	if os.Getenv("GUEST_CGROUP") == "" { // guest.Main has yet to take the network away
		prepare()
	}
	guest.Main(m)
}

// prepare does all that may download something. The variables carry its results into the network of the guests.
func prepare() {
	output := func(command ...string) string {
		cmd := exec.Command(command[0], command[1:]...)
		cmd.Stderr = os.Stderr
		return strings.TrimSpace(string(must(cmd.Output())))
	}
	set := func(name, value string) {
		if err := os.Setenv(name, value); err != nil {
			log.Fatal(err)
		}
	}
	set("GUEST_TREE", output("../debian.sh"))
	packages := regexp.MustCompile(`--no-install-recommends (.*)`).FindSubmatch(must(os.ReadFile(examples + "install-slurm.sh")))[1]
	set("MIRROR", output(append([]string{"../mirror.sh", "jq"}, strings.Fields(string(packages))...)...))
	set("PROVISIOND", must(filepath.Abs(root+"bin/provisiond-for-guests")))
	output("go", "build", "-C", root+"cmd/provisiond", "-o", os.Getenv("PROVISIOND"), ".")
	set("PATH", os.Getenv("PATH")+":/usr/sbin")
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// serve returns the URL at which the machines reach a handler.
func serve(t *testing.T, handler http.Handler) string {
	listener := must(net.Listen("tcp", guest.Host+":0"))
	server := &http.Server{Handler: handler}
	go server.Serve(listener) // until Close
	t.Cleanup(func() { server.Close() })
	return "http://" + listener.Addr().String()
}

func serveMirror(t *testing.T) string {
	return serve(t, http.FileServer(http.Dir(os.Getenv("MIRROR"))))
}

// startEC2 points the programs of the test at a new EC2.
func startEC2(t *testing.T) *guest.EC2 {
	cloud := &guest.EC2{T: t, Mirror: serveMirror(t)}
	t.Setenv("AWS_ENDPOINT_URL_EC2", serve(t, cloud))
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	return cloud
}

func run(t *testing.T, command ...string) string {
	t.Helper()
	out, err := exec.Command(command[0], command[1:]...).CombinedOutput()
	require.NoError(t, err, "%q: %s", command, out)
	return strings.TrimSpace(string(out))
}

// start runs a program until the test ends, or until kill is called. Its output is added to the file log.
func start(t *testing.T, log string, command ...string) (kill func()) {
	file := must(os.OpenFile(log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600))
	defer file.Close()
	cmd := exec.Command(command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr, cmd.SysProcAttr = file, file, &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, cmd.Start())
	kill = func() {
		cmd.Process.Kill() // it may have ended
		cmd.Wait()
	}
	t.Cleanup(func() {
		if kill(); t.Failed() {
			text := must(os.ReadFile(log))
			t.Logf("%s ends with:\n%s", log, text[max(0, len(text)-6000):])
		}
	})
	return kill
}

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Second) {
		require.Less(t, time.Since(began), patience, "gave up waiting until %s", what)
	}
	t.Logf("%s %s", time.Now().Format(time.TimeOnly), what)
}
