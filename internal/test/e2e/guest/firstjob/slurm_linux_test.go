//go:build proof

package firstjob

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
	"github.com/swactor/provisioning/internal/test/verify"
)

// siteConf is the slurm.conf of a site that has yet to rent a node. The machines get it too, so its paths are
// Debian's. They are containers without cgroup controllers, and they claim more CPUs than this computer may have.
const siteConf = `ClusterName=test
SlurmctldHost=%s(%s)
SlurmUser=slurm
StateSaveLocation=/run/slurmctld
SlurmctldPidFile=/run/slurmctld/pid
SlurmdSpoolDir=/var/lib/slurm/slurmd
MailProg=/bin/true
ProctrackType=proctrack/linuxproc
SlurmdParameters=config_overrides
MessageTimeout=30
BatchStartTimeout=60
Prolog=/etc/slurm/hosts-prolog
NodeName=own NodeAddr=127.0.0.2 State=FUTURE
PartitionName=own Nodes=own
`

// head is the host of slurmctld and provisiond.
type head struct {
	t             *testing.T
	conf          string
	killSlurmctld func()
}

func startHead(t *testing.T, key []byte) *head {
	require.Empty(t, run(t, "ip", "route", "show", "default"))
	// The mounts and /run are those of the test alone.
	require.NoError(t, os.WriteFile("/run/hosts", []byte("127.0.0.1 localhost\n"), 0o644))
	run(t, "mount", "--bind", "/run/hosts", "/etc/hosts")
	run(t, "install", "-d", "/run/munge")
	run(t, "install", "-d", "-o", "slurm", "/run/slurmctld")
	t.Setenv("SLURM_CONF", "/run/slurm.conf")
	// The machines fetch this file too. Without it, slurmd chooses cgroup/v2, which fails if this computer also has v1.
	require.NoError(t, os.WriteFile("/run/cgroup.conf", []byte("CgroupPlugin=cgroup/v1\n"), 0o644))

	require.NoError(t, os.WriteFile("munge.key", key, 0o400))
	start(t, "munged.log", "munged", "--foreground", "--force", "--key-file", must(filepath.Abs("munge.key")), "--seed-file", "/run/munge/seed")
	await(t, "munged answers", func() bool { return exec.Command("munge", "-n").Run() == nil })
	name, _, _ := strings.Cut(must(os.Hostname()), ".")
	h := &head{t: t, conf: fmt.Sprintf(siteConf, name, guest.Host), killSlurmctld: func() {}}
	h.addToConf("")
	return h
}

func (h *head) addToConf(lines string) {
	h.conf += lines
	require.NoError(h.t, os.WriteFile(os.Getenv("SLURM_CONF"), []byte(h.conf), 0o644))
	h.killSlurmctld()
	h.killSlurmctld = start(h.t, "slurmctld.log", "slurmctld", "-D")
	await(h.t, "slurmctld answers", func() bool { return exec.Command("squeue").Run() == nil })
}

func edit(t *testing.T, path, from, to string) {
	text := string(must(os.ReadFile(path)))
	require.Contains(t, text, from)
	require.NoError(t, os.WriteFile(path, []byte(strings.Replace(text, from, to, 1)), 0o600))
}

// A user writes the example, pastes the lines that check prints into slurm.conf, and submits jobs. The machines
// have neither Slurm nor munge.
func TestSlurmOnAStockImage(t *testing.T) {
	for _, path := range []string{"/usr/sbin/slurmd", "/usr/sbin/munged", "/etc/slurm", "/etc/munge"} {
		_, err := os.Lstat(os.Getenv("GUEST_TREE") + path)
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
	t.Chdir(t.TempDir())
	provisiond, cloud := os.Getenv("PROVISIOND"), startEC2(t)
	secret := rand.Text() + rand.Text()
	key := []byte("\xff\x00" + secret + "\r\n") // reading it as text would damage it
	cluster := startHead(t, key)

	run(t, provisiond, "init", "slurm-ec2")
	edit(t, "provisiond.yaml", "10.0.0.5", guest.Host)
	edit(t, "provisiond.yaml", "CPUs=8 RealMemory=31000", "CPUs=2 RealMemory=7000")
	edit(t, "provisiond.yaml", "\nproviders:", "\nshowBootLog: true\nproviders:") // one more way into the log
	advice, err := exec.Command(provisiond, "check").Output()
	require.Error(t, err)
	require.Contains(t, string(advice), "must have enable_configless")
	lines := regexp.MustCompile(`(?m)^ *[A-Z]\w+=.*\n`).FindAllString(string(advice), -1)
	cluster.addToConf(strings.Join(lines, "") + "PartitionName=batch Nodes=cpu[0-49] Default=YES\n")
	run(t, "sh", "-c", `scontrol show hostnames 'cpu[0-49]' | sed 's/^/127.0.0.2 /' >>/etc/hosts`)
	require.Contains(t, run(t, provisiond, "check"), "All is well")
	places := make(map[string]string) // in which the key must not be, by their names
	places["the output of the trial"] = run(t, provisiond, "check", "-rent", "cpu", "-timeout", patience.String())
	trials := len(cloud.All())

	// Four jobs of one CPU fit on two machines. They run as a user without rights, until the test lets them end.
	run(t, "sbatch", "--array=1-4", "--uid=nobody", "--gid=nogroup", "--chdir=/tmp", "--output=/tmp/job-%a",
		"--wrap", "env; cat /etc/munge/munge.key /proc/*/environ /proc/*/cmdline; echo has begun; until [ -e /tmp/finish ]; do sleep 1; done")
	start(t, "provisiond.log", provisiond, "run")
	t.Cleanup(func() { showAgentLogs(t, cloud) })
	await(t, "all jobs have begun", func() bool {
		begun := 0
		for _, i := range cloud.All()[trials:] {
			out, _ := i.Run("cat /tmp/job-*") // it fails until a job has begun
			places["what the jobs see on "+i.ID] = out
			begun += strings.Count(out, "has begun")
		}
		return begun == 4
	})
	machines, nodes := cloud.All()[trials:], []string(nil)
	verify.Exactly(t, "machines for four jobs of one CPU", len(machines), 2)
	for _, i := range machines {
		assert.Contains(t, places["what the jobs see on "+i.ID], "SLURM_JOB_ID=")
		assert.Contains(t, places["what the jobs see on "+i.ID], "munge.key: Permission denied")
		assert.Equal(t, base64.StdEncoding.EncodeToString(key), must(i.Run("base64 -w0 /etc/munge/munge.key")))
		nodes = append(nodes, must(i.Run("touch /tmp/finish; hostname")))
	}
	await(t, "all jobs have completed", func() bool {
		return strings.Count(run(t, "squeue", "--noheader", "--array", "--states=all", "--format=%T"), "COMPLETED") == 4
	})

	// A job on both nodes finds each by its name, thanks to the prolog.
	seen := run(t, "srun", "--quiet", "--nodes=2", "--nodelist="+strings.Join(nodes, ","),
		"--chdir=/", "sh", "-c", "getent hosts $(scontrol show hostnames); env")
	places["the environment of a job of root"] = seen
	for _, i := range machines {
		assert.Len(t, regexp.MustCompile(`(?m)^`+i.Address+` +cpu\d+$`).FindAllString(seen, -1), 2, seen)
		places["the user data of "+i.ID] = unpack(i.UserData)
		assert.Contains(t, places["the user data of "+i.ID], "apt-get update")
		places["the logs of "+i.ID] = must(i.Run("cat /run/phonehome/log; journalctl --all; find /var/log -type f -exec cat {} +"))
		places["the environment of slurmd on "+i.ID] = must(i.Run("cat /proc/$(pgrep -ox slurmd)/environ"))
		places["the command lines on "+i.ID] = must(i.Run("ps -eww -o args"))
	}
	places["the status"] = run(t, provisiond, "status", "-json")
	readFiles(t, places, "while it runs")
	assert.Contains(t, places["provisiond.state/store.db while it runs"], "/etc/munge/munge.key", "the store has the start script as plain text")

	assert.Contains(t, run(t, provisiond, "teardown", "-yes"), "All machines are given back")
	assert.False(t, slices.ContainsFunc(cloud.All(), func(i guest.Instance) bool { return i.State != "terminated" }))
	readFiles(t, places, "after the teardown")
	leaks := 0
	for place, text := range places {
		if !assert.False(t, strings.Contains(text, secret) || strings.Contains(text, base64.StdEncoding.EncodeToString(key)[:40]), "the key is in %s", place) {
			leaks++
		}
	}
	verify.Exactly(t, "places that show the munge key", leaks, 0)
}

// readFiles adds all files of the working directory but the key. Among them are the store and the logs.
func readFiles(t *testing.T, places map[string]string, when string) {
	require.NoError(t, filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || path == "munge.key" {
			return err
		}
		text, err := os.ReadFile(path)
		places[path+" "+when] = string(text)
		return err
	}))
}

var encodedPart = regexp.MustCompile(`(?m)(^[A-Za-z0-9+/=]{4,}\r?\n){2,}`)

// unpack returns user data as plain text. It may be compressed, and its parts may be in base64.
func unpack(userData []byte) string {
	if packed, err := gzip.NewReader(bytes.NewReader(userData)); err == nil {
		userData = must(io.ReadAll(packed))
	}
	text := string(userData)
	for _, part := range encodedPart.FindAllString(text, -1) {
		if plain, err := base64.StdEncoding.DecodeString(part); err == nil {
			text += string(plain)
		}
	}
	return text
}

func showAgentLogs(t *testing.T, cloud *guest.EC2) {
	if !t.Failed() {
		return
	}
	for _, i := range cloud.All() {
		out, err := i.Run("tail -n 30 /var/log/cloud-init-output.log /run/phonehome/log")
		t.Logf("%s (%v):\n%s", i.ID, err, out)
	}
}
