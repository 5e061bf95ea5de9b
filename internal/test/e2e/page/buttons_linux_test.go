//go:build chromium

// This file presses the buttons of provisiond's page, and compares them with its commands.

package page

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const labHeader = `version: 3
run: lab
home: {url: "https://HOME", interval: 1s}
page: {listen: "PAGE"}
providers: {here: {local: {}}}
groups:
`

// The pattern of collect has a typo.
const oneTask = labHeader + `
  train:
    count: 1
    task: {maxRestarts: 0, maxDuration: 1h, collect: [COLLECT], outputs: results}
    files: task
    command: sh train.sh
`

// The check of a member fails while there is a file with its index.
const twoQuorums = labHeader + `
  db:
    count: 3
    membership: quorum
    command: [sleep, "3600"]
    healthCommand: [sh, -c, '! test -e DIR/down-$SWACTOR_INDEX']
  single:
    count: 1
    membership: quorum
    command: [sleep, "3600"]
    healthCommand: ["true"]
`

// showsIn waits until the box of a group matches a JavaScript pattern.
func (l *lab) showsIn(group, pattern string) {
	l.Helper()
	l.tab.Sees(fmt.Sprintf("new RegExp(%q).test(%s)", pattern, boxOf(group)))
}

func TestButtons(t *testing.T) {
	binary := buildProvisiond(t)
	openTask := func(t *testing.T, host int, collect, script string) *lab {
		l := newLab(t, binary, labHost(host), strings.Replace(oneTask, "COLLECT", collect, 1))
		require.NoError(t, os.Mkdir(filepath.Join(l.dir, "task"), 0o700))
		l.put("task/train.sh", script)
		l.open()
		return l
	}

	t.Run("retry", func(t *testing.T) {
		l := openTask(t, 4, "result.txt", "exit 7")
		l.showsIn("train", "Failed: .*status 7")
		l.put("task/train.sh", "echo first >result.txt")
		propose(l.tab, "retry", "with changes in train.sh")
		pictures(l.tab, "retry")

		l.put("task/other", "an edit that the preview has not shown")
		l.put("task/train.sh", "echo corrected >result.txt")
		l.tab.Text("byId('confirm').click()")
		shows(l.tab, "refused", "nothing was done")
		shows(l.tab, "preview", "other")
		confirm(l.tab)
		l.showsIn("train", `Succeeded: .*Its outputs are in \S+/results/train/\d`)
		require.Equal(t, "corrected\n", l.read("results/train/latest/0/result.txt"))
		pictures(l.tab, "results")
		runs, err := filepath.Glob(filepath.Join(l.dir, "results/train/*/0/result.txt"))
		require.NoError(t, err)
		require.Len(t, runs, 2, "the corrected script has run once, and the other path is the link latest")
	})

	t.Run("collect", func(t *testing.T) {
		l := openTask(t, 5, "reslut.txt", "echo done >result.txt")
		l.showsIn("train", `Failed: .*No output files are in .*reslut\.txt.*stay billed`)
		require.Equal(t, "Retry the task", l.tab.Text("document.querySelector('#groups [data-action=retry]').innerText"))
		pictures(l.tab, "collect")
		propose(l.tab, "retry", "only on the kept machines")
	})

	t.Run("drain", func(t *testing.T) {
		l := newLab(t, binary, labHost(6), twoQuorums)
		l.open()
		l.tab.Sees(stateIs + "'converged'")

		refusal, err := l.command("drain", "single-0").CombinedOutput()
		require.Error(t, err)
		find(l.tab, "single-0", "single-0")
		press(l.tab, "#slot", "retire")
		shows(l.tab, "refused", "would never get its turn")
		require.Contains(t, string(refusal), l.tab.Text("byId('refused').textContent"))
		require.Equal(t, "true", l.tab.Text("byId('confirm').disabled"))
		l.tab.Text("byId('cancel').click()")
		response, err := http.Post(l.url()+"/retire?id=single-0", "", nil)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		require.Equal(t, http.StatusConflict, response.StatusCode)

		hosts, err := l.command("hosts", "db").Output()
		require.NoError(t, err)
		l.put("down-0", "")
		l.showsIn("db", "2 of 3 members are up")
		find(l.tab, "db-1", "db-1")
		act(l.tab, "retire", "db cannot spare db-1 now")
		l.showsIn("db", "1 of 3 ready, 1 more serves until it can leave.*2 of 3 members are up")
		shows(l.tab, "counts", "2 of 4 ready, 1 more serves")
		pictures(l.tab, "held")
		press(l.tab, "#slot", "end-drain")
		shows(l.tab, "warning", "db loses its majority")
		pictures(l.tab, "majority")
		l.tab.Text("byId('cancel').click()")
		press(l.tab, "#slot", "retry")
		shows(l.tab, "preview", "The drain of db-1 is taken back")
		confirm(l.tab)
		l.showsIn("db", "2 of 3 ready, 3 billed")

		require.NoError(t, os.Remove(filepath.Join(l.dir, "down-0")))
		l.tab.Sees(stateIs + "'converged'")
		l.await(func(c *assert.CollectT) {
			now, err := l.command("hosts", "db").Output()
			assert.NoError(c, err)
			assert.Equal(c, string(hosts), string(now), "no machine was replaced")
		})
	})
}
