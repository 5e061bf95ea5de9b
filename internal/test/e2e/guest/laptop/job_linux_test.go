// This file takes a job on EC2 through what happens to a laptop.

package laptop

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/internal/test/verify"
)

// train counts its starts on its disk, and copies its input when the test says so.
const train = `echo start >>/var/starts
until [ -e /var/finish ]; do sleep 0.5; done
cat prepared /var/starts >"$SWACTOR_OUTPUTS/model"
`

// lastListen is how long the service waits for silent machines after a deadline.
const lastListen = 5 * time.Minute

const reachesService = "curl -sk -m 2 -o /dev/null https://127.0.0.1:8481"

type job struct {
	*laptop
	cloud *guest.EC2
	ranks int
}

func newJob(t *testing.T, ranks int, maxDuration time.Duration) *job {
	return newJobOn(newLaptop(t), ranks, maxDuration)
}

func newJobOn(l *laptop, ranks int, maxDuration time.Duration) *job {
	j := &job{l, &guest.EC2{T: l.T, Publish: func(m *guest.Machine) string { return l.publish(m, 22, 22) }}, ranks}
	l.useProvider(j.cloud)
	l.write("train.sh", train)
	l.write("input", "data\n")
	gang := ""
	if ranks > 1 {
		gang = "membership: gang"
	}
	l.write("provisiond.yaml", fmt.Sprintf(`version: 3
run: bert
home: {via: ssh}
providers: {aws: {ec2: {region: eu-west-1, securityGroups: [sg-0a1b2c3d]}}}
groups:
  train:
    shape: {image: ami-0a1b2c3d, instanceType: g6.xlarge}
    files: .
    setup: cp input prepared
    command: sh train.sh
    task: {maxDuration: %v, outputs: results, maxRestarts: 0}
    health: {toleranceSeconds: 3m}
    count: %d
    %s
`, maxDuration, ranks, gang))
	return j
}

func (j *job) onAll(script string) bool {
	all := j.cloud.All()
	require.LessOrEqual(j, len(all), j.ranks, "a machine was replaced")
	return len(all) == j.ranks && !slices.ContainsFunc(all, func(i guest.Instance) bool { return !succeeds(i.Machine, script) })
}

func (j *job) awaitOnAll(script string) {
	j.Helper()
	await(j.T, script, func() bool { return j.onAll(script) })
}

func hasStarted(times int) string { return fmt.Sprintf("[ $(wc -l </var/starts) = %d ]", times) }

func (j *job) begin() service {
	s := j.start()
	j.awaitOnAll(hasStarted(1))
	await(j.T, "the task runs", func() bool { return j.statusHas("train running") })
	return s
}

func (j *job) requireAllGone() {
	require.Len(j, j.cloud.All(), j.ranks)
	for _, i := range j.cloud.All() {
		require.Equal(j, "terminated", i.State)
	}
}

func (j *job) requireSuccess(s service, model string) {
	require.Zero(j, j.exitStatus(s))
	j.requireAllGone()
	assert.NotContains(j, s.stdout.String(), "curl", "a link that is down is no output of the job")
	for rank := range j.ranks {
		got, err := os.ReadFile(filepath.Join(j.dir, "results/train/latest", fmt.Sprint(rank), "model"))
		require.NoError(j, err)
		assert.Equal(j, model, string(got))
	}
}

func onlyInFull(t *testing.T) {
	if !verify.Full() {
		t.Skip("it takes minutes; run it with -verify")
	}
}

func TestAGangOutlastsASleepAMoveAndAReboot(t *testing.T) {
	j := newJob(t, verify.Target(3, 2), time.Hour)
	s := j.begin()
	require.True(t, j.onAll("! ip route get "+j.subnet+".23"), "the machines have a route to the laptop")

	require.NoError(t, s.Signal(syscall.SIGSTOP))
	j.takeAddress(77)
	time.Sleep(time.Duration(verify.Target(300, 10)) * time.Second) // in full, more than the tolerance
	require.True(t, j.onAll("ss -Hltn | grep -q :8481 && ! "+reachesService), "a dead login has to hold the port")
	require.NoError(t, s.Signal(syscall.SIGCONT))
	await(t, "the service has noticed its sleep", func() bool { return j.statusHas("has slept") })
	j.awaitOnAll(reachesService)
	await(t, "the service is back", func() bool { return !j.statusHas("has slept") })

	if verify.Full() {
		time.Sleep(time.Minute)
		require.NoError(t, s.Kill())
		j.exitStatus(s)
		s = j.begin()
		out, err := j.provisiond("reload")
		require.NoError(t, err, out)
		time.Sleep(time.Minute)
	}
	require.True(t, j.onAll(hasStarted(1)), "a rank has restarted")

	rebooted := j.cloud.All()[0].Machine
	require.True(t, succeeds(rebooted, "touch /run/first-boot; systemd-run --on-active=1 --timer-property=AccuracySec=1ms systemctl reboot"))
	j.awaitOnAll("[ ! -e /run/first-boot ] && " + hasStarted(2))
	require.True(t, j.onAll("touch /var/finish"))
	j.requireSuccess(s, "data\nstart\nstart\n")
}

func TestCheckRentsAMachine(t *testing.T) {
	j := newJob(t, 1, time.Hour)
	out, err := j.provisiond("check", "-rent", "train", "-timeout", patience.String())
	require.NoError(t, err, out)
	assert.Contains(t, out, "port 22 at aws: it is open")
	j.requireAllGone()
}

func TestCheckExplainsAClosedPort(t *testing.T) {
	onlyInFull(t)
	j := newJob(t, 1, time.Hour)
	j.drop("tcp dport 22")
	out, err := j.provisiond("check", "-rent", "train", "-timeout", "1m")
	require.Error(t, err, out)
	assert.Contains(t, out, "port 22 may be blocked")
	j.requireAllGone()
}

func TestAJobOutlastsANetworkThatBlocksSSH(t *testing.T) {
	onlyInFull(t)
	t.Parallel()
	for name, ranks := range map[string]int{"alone": 1, "gang": 2} {
		t.Run(name, func(t *testing.T) {
			j := newJob(t, ranks, time.Hour)
			s := j.begin()
			j.drop("tcp dport 22")
			await(t, "the status explains it", func() bool { return j.statusHas("port 22 may be blocked") })
			time.Sleep(7 * time.Minute) // more than twice the tolerance
			j.mend()
			j.awaitOnAll(reachesService)
			time.Sleep(30 * time.Second)
			require.True(t, j.onAll("touch /var/finish"))
			j.requireSuccess(s, "data\nstart\n")
		})
	}
}

func TestTheDeadlineEndsAJobThatCannotBeReached(t *testing.T) {
	onlyInFull(t)
	const maxDuration = 3 * time.Minute
	j := newJob(t, 1, maxDuration)
	s := j.begin()
	j.drop("tcp dport 22")
	time.Sleep(maxDuration + lastListen + 2*time.Minute) // it also waits for the outputs
	assert.Equal(t, 124, j.exitStatus(s))
	j.requireAllGone()
}

func TestASuccessWaitsForALaptopThatIsOffline(t *testing.T) {
	onlyInFull(t)
	const maxDuration = 3 * time.Minute
	j := newJob(t, 1, maxDuration)
	s := j.begin()
	j.drop("")
	require.True(t, j.onAll("touch /var/finish"))
	await(t, "the status explains it", func() bool { return j.statusHas("is offline") })
	time.Sleep(maxDuration + lastListen + 2*time.Minute)
	j.mend()
	j.requireSuccess(s, "data\nstart\n")
}

func TestAJobThatCannotBeReachedCanBeCanceled(t *testing.T) {
	onlyInFull(t)
	j := newJob(t, 1, time.Hour)
	s := j.begin()
	j.drop("")
	await(t, "the status explains it", func() bool { return j.statusHas("is offline") })
	out, err := j.provisiond("cancel", "train")
	require.Error(t, err, out)
	assert.Contains(t, out, "is offline")

	j.route(`nft "flush chain ip $name cut; add rule ip $name cut iifname $name tcp dport 22 drop"`)
	await(t, "the provider answers", func() bool { return j.statusHas("port 22 may be blocked") })
	out, err = j.provisiond("cancel", "train")
	require.NoError(t, err, out)
	assert.Equal(t, 130, j.exitStatus(s))
	j.requireAllGone()
}

// The files need a minute, and all that the service sends meanwhile waits behind them.
func TestFilesGetThroughASlowLine(t *testing.T) {
	onlyInFull(t)
	// While the guests of all other tests boot, the service gets too little CPU time to pack the files within its limit.
	j := newJobOn(newSerialLaptop(t), 1, time.Hour)
	weights := make([]byte, 8<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(weights) // it does not fail
	j.write("weights", string(weights))
	j.route("tc -n $name qdisc add dev wifi root tbf rate 1mbit burst 16kb latency 2s")
	s := j.begin()
	require.True(t, j.onAll("touch /var/finish"))
	j.requireSuccess(s, "data\nstart\n")
}

func TestWithoutLinksTheStatusNamesThem(t *testing.T) {
	onlyInFull(t)
	j := newJob(t, 1, time.Hour)
	file, err := os.ReadFile(filepath.Join(j.dir, "provisiond.yaml"))
	require.NoError(t, err)
	j.write("provisiond.yaml", strings.Replace(string(file), "via: ssh", fmt.Sprintf(`url: "https://%s.23:8443"`, j.subnet), 1))
	j.start()
	time.Sleep(5 * time.Minute)
	await(t, "the status explains it", func() bool { return j.statusHas("no machine has reached this service") && j.statusHas("via: ssh") })
}
