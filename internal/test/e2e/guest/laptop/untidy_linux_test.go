// This file runs a task on the image of untidy.sh.

package laptop

import (
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/e2e/guest"
)

// newUntidyJob takes the user data, and pairs of an old and a new text in the file.
func newUntidyJob(t *testing.T, userData string, edits ...string) *job {
	packages := os.Getenv("UNTIDY_MIRROR")
	if packages == "" {
		t.Skip("it needs another image; run make untidy-test")
	}
	j := newJob(t, 1, time.Hour)
	listener, err := net.Listen("tcp", guest.Host+":0")
	require.NoError(t, err)
	mirror := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.FileServer(http.Dir(packages))}}
	mirror.Start()
	t.Cleanup(mirror.Close)
	j.cloud.Mirror = mirror.URL

	text, err := os.ReadFile(filepath.Join(j.dir, "provisiond.yaml"))
	require.NoError(t, err)
	j.write("provisiond.yaml", strings.NewReplacer(edits...).Replace(string(text))+"    userDataFile: user-data\n")
	j.write("user-data", userData)
	return j
}

func TestAnUntidyGuestFinishesATask(t *testing.T) {
	j := newUntidyJob(t, "#!/bin/sh\nsleep 60\n",
		"setup: cp input prepared", "setup: apt-get update; apt-get install -y keyboard-configuration; cat input* >prepared")
	j.write("input=more", "more\n")
	s := j.start()
	j.awaitOnAll("grep -q 'Could not get lock' /run/phonehome/log")
	require.True(t, j.onAll("systemctl stop first-upgrade"))
	j.awaitOnAll(hasStarted(1))
	assert.True(t, j.onAll("systemctl is-active sshguard"))
	assert.True(t, j.onAll("! journalctl -q -o cat | grep -E '^(Invalid user|Attack from|Blocking)'"), "a login has failed")
	assert.True(t, j.onAll(`cd /run/phonehome/work; sha256sum input=more | sha256sum -c | grep "'"`), "its coreutils do not quote")
	require.True(t, j.onAll("touch /var/finish"))
	j.requireSuccess(s, "data\nmore\nstart\n")
}

// The timer of a run has more than an hour, so this test takes that of a tryout.
func TestAnUntidyGuestPowersOffWhileItsBootHangs(t *testing.T) {
	j := newUntidyJob(t, "#cloud-config\nbootcmd: ['touch /run/hangs; until [ -e /dev/nvme9n1 ]; do sleep 5; done']\n")
	tryout := j.command("check", "-rent", "train", "-timeout", "1m")
	require.NoError(t, tryout.Start())
	await(t, "the machine is rented", func() bool { return len(j.cloud.All()) == 1 })
	require.NoError(t, tryout.Process.Kill())
	require.ErrorContains(t, tryout.Wait(), "killed")
	j.awaitOnAll("test -e /run/hangs && ! systemctl is-active sysinit.target")
	await(t, "it powers off", j.cloud.All()[0].Machine.IsOff)
}

func TestAnUntidyGuestKeepsItsTimerDuringATryout(t *testing.T) {
	j := newUntidyJob(t, "#!/bin/sh\ntrue\n",
		"cp input prepared", "sleep 12; read left _ <$(echo /var/lib/*.timer); test $left -le 960; systemctl is-active swactor-timer")
	out, err := j.provisiond("check", "-rent", "train")
	require.NoError(t, err, out)
	j.requireAllGone()
}
