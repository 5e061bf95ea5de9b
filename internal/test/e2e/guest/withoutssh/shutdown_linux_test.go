package withoutssh

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
)

// withDataDisk mounts /data through /etc/fstab, with nofail as is usual in a cloud, and starts two services. The units
// treat the name docker specially.
const withDataDisk = `#!/bin/sh
mkdir -m 777 /srv/disk /data
echo '/srv/disk /data none bind,nofail 0 0' >>/etc/fstab
printf '[Service]\nExecStart=/bin/sleep 7777\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/helper.service
printf '[Unit]\nAfter=network-online.target\n[Service]\nExecStart=/bin/sleep 8888\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/docker.service
systemctl enable helper docker
systemctl start --job-mode=ignore-dependencies data.mount helper docker
`

// savesAtSIGTERM takes its time, notes what is still there, and exits with 0. Its argument deals with the services.
// It first waits for its disk, as the manual advises, because a boot goes on without a mount that has nofail.
const savesAtSIGTERM = `until mountpoint -q /data; do sleep 1; done
trap 'echo term >>/data/life; ends=1' TERM
echo "start as $(id -un)" >>/data/life
until [ "$ends" ]; do sleep 1000 & wait; done
sleep 3
mountpoint -q /data && eval "$1" && curl -ksS -o /dev/null "$PHONEHOME_URL" && echo saved >>/data/life`

func TestAShutdownStopsTheCommandFirstAndOnce(t *testing.T) {
	t.Parallel()
	task, quorum := members.Group{Task: &members.Task{MaxDuration: -1}}, members.Group{Membership: members.Quorum}
	all := []memberSetting{
		{group: task, user: "daemon", lacksCloudInit: true},
		{group: quorum, user: "root", lacksCloudInit: true},
		{group: task, user: "root"},
		{group: quorum, user: "daemon"},
	}
	all = all[:verify.Target(len(all), 2)]
	verify.Note(t, "kinds of machine that reboot twice", len(all))
	for _, s := range all {
		t.Run(fmt.Sprintf("task %t as %s, cloud-init %t", s.group.Task != nil, s.user, !s.lacksCloudInit), func(t *testing.T) {
			withService := "pgrep -fx '/bin/sleep 7777'"
			if s.user == "root" { // as the manual advises
				withService += " && systemctl stop --job-mode=ignore-dependencies helper"
			}
			s.setup, s.command = withDataDisk, []string{"sh", "-c", `sh -c "$0" sh "$1"; true`, savesAtSIGTERM, withService}
			m := bootMemberWith(t, s)
			life := "start as " + s.user
			for boot := range verify.Target(2, 1) {
				m.await("cat /srv/disk/life; systemctl is-active 'phonehome-*'", life+"\nactive")
				assert.Contains(t, m.run("! systemctl restart 'phonehome-*'"), "refused", "as after an upgrade of a library")
				if boot == 1 && !s.lacksCloudInit { // the next boot finds no metadata
					m.run("rm -r /var/lib/cloud/seed; echo 'datasource_list: [ NoCloud, None ]' >/etc/cloud/cloud.cfg.d/99-z.cfg")
				}
				m.goDown("reboot")
				life += "\nterm\nsaved\nstart as " + s.user
			}
			m.await("cat /srv/disk/life", life)
			require.Equal(t, m.key, m.awaitUp())
			assert.Zero(t, m.failures.Load())
			assert.Zero(t, members.ResultOf(m.Controller, "g").Failures)
		})
	}
}

// This curl never returns, so the command would get no SIGTERM if that had to wait for the request.
func TestNoRequestDelaysAShutdown(t *testing.T) {
	if !verify.Full() {
		t.Skip("make verify runs this test")
	}
	m := bootMember(t, members.Quorum)
	m.run(`printf '#!/bin/sh\ncase $* in */members) touch /run/hangs; esac; exec sleep 9999\n' >/run/curl; chmod +x /run/curl; mount --bind /run/curl /usr/bin/curl`)
	m.await("test -e /run/hangs", "")
	m.goDown("poweroff")
	m.switchOn()
	assert.Equal(t, "term", m.awaitReturn())
}
