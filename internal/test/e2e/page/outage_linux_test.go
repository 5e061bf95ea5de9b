//go:build chromium

// This file tests when the page of provisiond is red, and that it then says what to do.

package page

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOnlyOutagesAreRed(t *testing.T) {
	binary := filepath.Join(t.TempDir(), "provisiond")
	out, err := exec.Command("go", "build", "-C", root+"/cmd/provisiond", "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	l := openLab(t, binary, fmt.Sprintf("127.%d.252.2", os.Getpid()%250+1))

	// The page asks only once a second, which would miss most reloads. So the tab also asks without a break.
	l.tab.Text(`window.reds = [], window.watches = true, (async () => {
		while (watches) {
			const answer = await fetch(urlOf("status.json") + "?fresh");
			const badge = answer.ok ? (await answer.json()).badge : { text: await answer.text(), urgency: 2 };
			if (badge.urgency === 2) reds.push(badge.text);
			if (byId("state").dataset.urgency === "2") reds.push(byId("state").textContent);
		}
	})(), ""`)
	for range 6 {
		l.run("reload")
	}
	require.Empty(t, l.tab.Text(`(watches = false, reds.join())`))

	l.put("trouble", "the port is closed")
	shows(l.tab, "attention", "the port is closed")
	l.awaitAgreement(0, "2")
	shows(l.tab, "attention", "The group head is down")
	shows(l.tab, "attention", "in the logs of the machines")

	l.stop()
	l.start()
	l.tab.Sees("!document.body.dataset.lost && Date.parse(data.since) > performance.timeOrigin && data.status.up === 0 && data.status.desired > 0")
	require.Error(t, l.command("status", "-check").Run(), "the outage goes on")
	l.tab.Sees(`byId("state").dataset.urgency === "2"`)
}
