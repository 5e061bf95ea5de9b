//go:build chromium

// This file compares everything that provisiond reports about local machines: the page in a browser, its chart, status.json,
// the metrics, the alerts, the conditions and the command status.

package page

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/alerttest"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/internal/test/e2e/page/browser"
)

// The directory of the test stands in for the network: a worker exits while the file "head" is missing. Each check prints
// the file "trouble", and fails if there is one.
const headAndWorkers = `version: 3
run: lab
home: {url: "https://HOME"}
page: {listen: "PAGE"}
providers: {here: {local: {}}}
groups:
  head:
    count: 1
    command: [sh, -c, 'trap "rm DIR/head; exit" TERM; touch DIR/head; while sleep 1; do :; done']
    healthCommand: [sh, -c, '! cat DIR/trouble 2>/dev/null']
  worker:
    count: 2
    needs: [head]
    command: [sh, -c, 'while [ -e DIR/head ]; do sleep 1; done; exit 1']
    healthCommand: [sh, -c, '! cat DIR/trouble 2>/dev/null']
`

// machinesInLab is the sum of those counts.
const machinesInLab = 3

// labPatience is far above the longest wait on a busy computer. Only a failing test uses it up.
const labPatience = 4 * time.Minute

// lab is a running provisiond with its page in a browser.
type lab struct {
	*testing.T
	binary, dir, page string
	service           *exec.Cmd
	tab               *browser.Tab
}

// buildProvisiond returns the path of the program.
func buildProvisiond(t *testing.T) string {
	binary := filepath.Join(t.TempDir(), "provisiond")
	out, err := exec.Command("go", "build", "-C", root+"/cmd/provisiond", "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}

// labHost returns an address of the loopback. Each lab takes its own number, so that nothing takes its ports during a restart.
func labHost(number int) string { return fmt.Sprintf("127.%d.251.%d", os.Getpid()%250+1, number) }

// openLab returns once the head and its workers are up.
func openLab(t *testing.T, binary, host string) *lab {
	l := newLab(t, binary, host, headAndWorkers)
	l.open()
	l.awaitAgreement(machinesInLab, "0")
	return l
}

// newLab writes a file, in which it replaces HOME, PAGE and DIR.
func newLab(t *testing.T, binary, host, file string) *lab {
	t.Parallel()
	l := &lab{T: t, binary: binary, dir: t.TempDir()}
	var ports [2]net.Listener
	for i := range ports {
		var err error
		ports[i], err = net.Listen("tcp", host+":0")
		require.NoError(t, err)
	}
	for _, port := range ports {
		require.NoError(t, port.Close())
	}
	l.page = ports[1].Addr().String()
	l.put("provisiond.yaml", strings.NewReplacer("HOME", ports[0].Addr().String(), "PAGE", l.page, "DIR", l.dir).Replace(file))
	return l
}

// open starts the service and the browser.
func (l *lab) open() {
	l.Cleanup(func() {
		l.stop()
		l.run("teardown", "-force", "-yes")
		if l.Failed() {
			l.Log(l.read("log"))
		}
		l.await(func(c *assert.CollectT) { assert.NoError(c, os.RemoveAll(l.dir)) }) // a machine may write as it ends
	})
	l.start()
	l.tab = browser.Open(l.T, l.url())
	l.tab.Sees("data")
}

func (l *lab) put(name, text string) {
	require.NoError(l, os.WriteFile(filepath.Join(l.dir, name), []byte(text), 0o600))
}

func (l *lab) read(name string) string {
	text, err := os.ReadFile(filepath.Join(l.dir, name))
	require.NoError(l, err)
	return string(text)
}

func (l *lab) url() string {
	return "http://anybody:" + strings.TrimSpace(l.read("provisiond.state/page-password")) + "@" + l.page
}

func (l *lab) command(args ...string) *exec.Cmd {
	cmd := exec.Command(l.binary, args...)
	cmd.Dir = l.dir
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + l.dir, "TMPDIR=" + l.dir}
	return cmd
}

func (l *lab) run(args ...string) {
	out, err := l.command(args...).CombinedOutput()
	require.NoError(l, err, "%s", out)
}

func (l *lab) await(check func(*assert.CollectT)) {
	l.Helper()
	require.EventuallyWithT(l, check, labPatience, time.Second)
}

func (l *lab) start() {
	log, err := os.OpenFile(filepath.Join(l.dir, "log"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	require.NoError(l, err)
	defer log.Close()
	l.service = l.command("run")
	l.service.Stderr = log
	require.NoError(l, l.service.Start())
	l.await(func(c *assert.CollectT) { assert.NoError(c, l.command("status").Run()) })
}

func (l *lab) stop() {
	require.NoError(l, l.service.Process.Signal(syscall.SIGTERM))
	require.NoError(l, l.service.Wait())
}

func (l *lab) get(t require.TestingT, path string) string {
	response, err := http.Get(l.url() + path)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, http.StatusOK, response.StatusCode)
	return string(body)
}

// awaitAgreement waits until all reports have that many machines as ready, and the urgency of the badge matches a pattern.
// It returns the metrics of that moment.
func (l *lab) awaitAgreement(ready int, urgency string) (metrics string) {
	l.Helper()
	isWell := ready == machinesInLab
	l.await(func(c *assert.CollectT) {
		shownUrgency := l.tab.Text("byId('state').dataset.urgency")
		require.Regexp(c, urgency, shownUrgency, l.tab.Text("document.body.innerText"))
		require.Contains(c, l.tab.Text("byId('counts').textContent"), fmt.Sprintf("%d of %d ready", ready, machinesInLab))
		assert.Equal(c, isWell, l.tab.Text("byId('state').textContent") == "converged", "the badge")
		assert.Equal(c, strconv.Itoa(ready), l.tab.Text(cells(".ready")), "the cells")
		lineEnd := fmt.Sprintf("V%.1f$", 118-114*float64(ready)/machinesInLab)
		for _, line := range []string{"ready", "up"} {
			assert.Regexp(c, lineEnd, l.tab.Text(fmt.Sprintf("byId('chart').querySelector('.%s').getAttribute('d')", line)))
		}

		var shown struct {
			Status struct {
				Ready, Up int
				Converged bool
			}
			History    [][5]int
			Conditions map[string]any
		}
		require.NoError(c, json.Unmarshal([]byte(l.get(c, "/status.json")), &shown))
		require.NotEmpty(c, shown.History)
		point := shown.History[len(shown.History)-1]
		assert.Equal(c, []int{ready, ready, ready, ready}, []int{shown.Status.Ready, shown.Status.Up, point[3], point[4]})
		assert.Equal(c, isWell, shown.Status.Converged)
		assert.Equal(c, isWell, len(shown.Conditions) == 0, shown.Conditions)

		metrics = l.get(c, "/metrics")
		assert.Contains(c, metrics, fmt.Sprintf("\nprovisioning_slots_ready %d\n", ready))
		assert.Equal(c, isWell, strings.Contains(metrics, "\nprovisioning_converged 1\n"))
		assert.Equal(c, isWell, strings.Contains(metrics, "\nprovisioning_clusters{state=\"ready\"} 1\n"))

		printed, err := l.command("status", "-check").CombinedOutput()
		assert.Equal(c, shownUrgency == "2", err != nil, "%s", printed)
		assert.Equal(c, ready, strings.Count(string(printed), "  ready"), "%s", printed)
		assert.Equal(c, !isWell, strings.Contains(string(printed), "\n! "), "%s", printed)
	})
	return metrics
}

var (
	samplePattern = regexp.MustCompile(`(?m)^(provisioning_\w+)(\{.*\})? (\S+)$`)
	labelPattern  = regexp.MustCompile(`(\w+)="(.*?)"[,}]`)
)

// alertsOf returns the shipped alerts that fire if the metrics stay as they are for 20 minutes.
func (l *lab) alertsOf(metrics string) []string {
	registry := prometheus.NewRegistry()
	for _, sample := range samplePattern.FindAllStringSubmatch(metrics, -1) {
		labels := make(prometheus.Labels)
		for _, label := range labelPattern.FindAllStringSubmatch(sample[2], -1) {
			labels[label[1]] = label[2]
		}
		value, err := strconv.ParseFloat(sample[3], 64)
		require.NoError(l, err)
		registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: sample[1], ConstLabels: labels}, func() float64 { return value }))
	}
	rules, err := alerttest.New(promprovisioning.Alerts, registry)
	require.NoError(l, err)
	for minute := range 20 {
		require.NoError(l, rules.Scrape(time.Unix(int64(60*minute), 0)))
	}
	return rules.Fired()
}

// The names are short, because Chromium has a socket in a directory that is named after the test.
func TestReportsAgree(t *testing.T) {
	binary := buildProvisiond(t)

	t.Run("outage", func(t *testing.T) {
		l := openLab(t, binary, labHost(2))
		const output = "invalid spec: the controller has stopped"
		l.put("trouble", output)
		shows(l.tab, "attention", output)
		shows(l.tab, "events", "fails its health check")
		assert.Contains(t, l.alertsOf(l.awaitAgreement(0, "2")), "ProvisioningNodesSuspected")
		find(l.tab, output, "head-0")
		shows(l.tab, "found", "3 found")

		l.stop()
		l.start()
		l.tab.Sees("!document.body.dataset.lost && Date.parse(data.since) > performance.timeOrigin")
		l.awaitAgreement(0, "[12]")
		require.NoError(t, os.Remove(filepath.Join(l.dir, "trouble")))
		assert.Empty(t, l.alertsOf(l.awaitAgreement(machinesInLab, "0")))
		shows(l.tab, "events", "works again")
	})

	t.Run("deploy and head", func(t *testing.T) {
		l := openLab(t, binary, labHost(3))
		l.put("provisiond.yaml", strings.Replace(l.read("provisiond.yaml"), "[sh, -c, 'while", "[/does/not/exist, 'while", 1))
		l.run("reload")
		shows(l.tab, "attention", `"provisiond reload worker"`)
		assert.Contains(t, l.alertsOf(l.awaitAgreement(2, "2")), "ProvisioningBlocked")
		l.tab.Text("document.querySelector('.cells i.suspected').click()")
		shows(l.tab, "slot-text", "its command has exited with status 127")

		l.run("pause")
		find(l.tab, "head-0", "head-0")
		propose(l.tab, "retire", "may stop working until it has a new one: 2 of worker")
		confirm(l.tab)
		assert.Contains(t, l.alertsOf(l.awaitAgreement(0, "2")), "ProvisioningNodesSuspected")
	})
}
