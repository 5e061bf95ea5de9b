package withoutssh

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
)

var sleeper = provisioning.BootSpec{StartSwactorCommand: `sh -c 'touch ready; exec sleep 1000'`}

func TestAFailedRuncmdFailsTheBoot(t *testing.T) {
	n := tryBoot(t, "#cloud-config\nruncmd: ['exit 3']\n", sleeper)
	require.Equal(t, "the node was lost: the set-up has failed: cloud-init reports an error in its module scripts-user", n.failure.Load())
}

// oddUnit changes the unit that runs the user data, and gives all units a proxy.
const oddUnit = `#cloud-config
bootcmd:
  - mkdir -p /etc/systemd/system/cloud-final.service.d
  - |
    cat >/etc/systemd/system/cloud-final.service.d/odd.conf <<END
    [Service]
    UMask=0077
    LimitNOFILE=300:4000
    LimitCPU=900:infinity
    Nice=3
    OOMScoreAdjust=200
    NotifyAccess=all
    ExecStart=
    ExecStart=/usr/bin/env --ignore-signal=HUP,QUIT,USR1 /usr/bin/cloud-init modules --mode=final
    END
  - systemctl daemon-reload
  - systemctl set-environment ftp_proxy=of-the-image
runcmd:
  - sleep 999 >/dev/null 2>&1 &
`

func TestTheAgentInheritsNothingFromTheUnitOfCloudInit(t *testing.T) {
	n := bootOne(t, oddUnit, sleeper)
	describe := func(command string) string {
		text, err := n.machine.Run(`until pid=$(pgrep -fx '` + command + `'); do test $((tries += 1)) -lt 600; sleep 0.1; done
			cd /proc/$pid; cat status limits; grep ^0: cgroup; echo nice $(ps -o ni= $pid) oom $(cat oom_score_adj); tr '\0' '\n' <environ`)
		require.NoError(t, err)
		return text
	}
	control, agent := describe("sleep 999"), describe("sleep 1000")
	require.Contains(t, control, "0::/system.slice/cloud-final.service", "cgroup v2")
	require.Contains(t, control, "INVOCATION_ID=")
	for inherited, want := range map[string]string{
		`Umask:\s0077`:          `Umask:\s0077`,                           // the policy of the image, like a hard limit
		`SigIgn:\s\w+207`:       `SigBlk:\s0+\nSigIgn:\s0+[018]{2}0{7}\n`, // the C library keeps signals 32 and 33
		`open files +300 +4000`: `open files +1024 +4000`,
		`cpu time +900`:         `cpu time +unlimited`,
		`nice 3 oom 200`:        `nice 0 oom 0`,
	} {
		assert.Regexp(t, inherited, control)
		assert.Regexp(t, want, agent)
	}
	var variables []string
	for line := range strings.Lines(agent) {
		if name, _, ok := strings.Cut(line, "="); ok {
			variables = append(variables, name)
		}
	}
	assert.ElementsMatch(t, strings.Fields("ftp_proxy LANG TERM PATH PWD HOME USER LOGNAME PHONEHOME PHONEHOME_URL SWACTOR_RUN SWACTOR_NODE SWACTOR_ATTEMPT"), variables)
}
