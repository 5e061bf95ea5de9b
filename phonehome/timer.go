// This file writes the script with which a machine ends its own bill.

package phonehome

import (
	_ "embed"
	"fmt"
	"math"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/fixedtimer"
	"github.com/swactor/provisioning/internal/supervise/shell"
)

//go:embed scripts/timer.sh
var timerSource string

// startTimer prefers a unit, which starts again if a job kills it. The unit is transient, so a machine from an image of
// this disk has no timer. The script is written in place, which works on a full disk, and stays there for wake.sh.
//
// With its default dependencies, the unit would wait for sysinit.target, and so for a bootcmd of cloud-init that hangs.
// It would also stop when the machine drops into emergency mode.
const startTimer = `(umask 22;f=%s.sh
printf %%s %s 1<>$f
systemd-run --no-block --unit=swactor-timer -pRestart=always -pDefaultDependencies=0 -pIgnoreOnIsolate=1 /bin/sh $f||[ -d /run/systemd/system ]||{ setsid sh $f&})>/dev/null 2>&1
`

// shortTimer is timerSource in few characters. The timer must not grow, because a task may have filled all that vast.ai takes.
var shortTimer = "l=$left\n" + strings.NewReplacer("left", "l", "seen", "s", " && ", "&&", " || ", "||", "; ", ";", " <", "<").Replace(shell.Compact(timerSource))

// Timer is for a provider whose machines can end their own bill. It returns lines of shell that start a timer in the
// background, or "" unless the request has an EndAfter. Have the machine run them as root at each boot, before
// anything that may hang. It also has to run [Config.Script], through which package members renews the timer.
//
// The timer counts only while the machine is on. Once it has run out, it repeats the shell command end, such as
// "poweroff", every 5 seconds. With systemd, that command gets none of the caller's variables.
func Timer(req provisioning.CreateLeaseRequest, end string) string {
	lifetime, home := req.EndAfter, "/var/lib/phonehome-"
	if fixed, is := fixedtimer.In(req.Spec.Boot.Env); is {
		lifetime, home = fixed, "/var/lib/fixed-end-" // the script of members would turn off a timer that it finds
	}
	if lifetime <= 0 {
		return ""
	}
	settings := fmt.Sprintf("d=${0%%.sh} left=%.0f\nend() { %s\n}\n", math.Ceil(lifetime.Seconds()), end)
	return fmt.Sprintf(startTimer, home+req.Key.Token(), quote(settings+shortTimer))
}
