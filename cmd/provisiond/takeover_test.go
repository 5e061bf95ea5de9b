//go:build linux

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

func TestATakeoverAppliesTheNewestFile(t *testing.T) {
	const unchanged = ""
	for name, c := range map[string]struct {
		onDisk   string        // the edit of the standby's file
		editedAt time.Duration // after the reload of the leader
		reloaded bool          // the leader has applied "leader's" since the standby has started
		want     string
		warning  string // of the standby, beforehand
	}{
		"nothing has changed":         {want: "first"},
		"both hosts have the file":    {onDisk: "leader's", reloaded: true, editedAt: -time.Hour, want: "leader's"},
		"only the leader has it":      {reloaded: true, editedAt: -time.Hour, want: "leader's", warning: "would keep the leader's file"},
		"the standby has an old edit": {onDisk: "own", reloaded: true, editedAt: -time.Hour, want: "leader's", warning: "is older"},
		"the standby has a new edit":  {onDisk: "own", reloaded: true, editedAt: time.Hour, want: "own", warning: "differs from the leader's"},
		"only the standby has one":    {onDisk: "own", editedAt: -time.Hour, want: "own", warning: "differs from the leader's"},
		"its edit has a mistake":      {onDisk: "own\ngruops: {}", reloaded: true, editedAt: time.Hour, want: "leader's", warning: "gruops"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t)
			leader, db := runOnFlakyDatabase(s)
			reload := func(version string) {
				s.write("groups: {}\n# " + version)
				require.NoError(t, leader.ask(t.Context(), reloadRequest, new(strings.Builder)))
			}
			reload("first")
			standby, edit := newStandby(t, s, db)
			if c.reloaded {
				reload("leader's")
			}
			if c.onDisk != unchanged {
				edit("first", c.onDisk)
			}
			require.NoError(t, os.Chtimes(standby.file.Path, time.Time{}, time.Now().Add(c.editedAt)))

			found, err := standby.takeoverFindings(t.Context(), db.view())
			require.NoError(t, err)
			if c.warning == "" {
				assert.Empty(t, found)
			} else if assert.Len(t, found, 1) {
				assert.ErrorContains(t, found[0].err, c.warning)
			}
			state := standby.file.State
			next, err := standby.prepareToLead(t.Context(), db.view())
			require.NoError(t, err)
			defer next.close()
			assert.True(t, strings.HasSuffix(string(next.file.Text), "# "+c.want), "%s", next.file.Text)
			assert.Equal(t, state, next.file.State)
			assert.Equal(t, c.want == "leader's" && c.warning != "", standby.kept.file == next.file, "the status says why its own file is not in force")
		})
	}
}

// newStandby returns a process on another host that has started with the leader's file, and a function that edits that file.
func newStandby(t *testing.T, s *site, db database) (standby *daemon, edit func(from, to string)) {
	text, err := os.ReadFile(s.path(localFile))
	require.NoError(t, err)
	host := &site{t: t, dir: t.TempDir()}
	host.put(localFile, string(text))
	file, err := config.Read(filepath.Join(host.dir, localFile))
	require.NoError(t, err)
	standby = newDaemon(file)
	standby.db = db
	require.NoError(t, standby.noteStored(t.Context(), db.view()))
	return standby, host.edit
}

func TestAStandbyWarnsOfASecretThatOnlyTheLeaderHas(t *testing.T) {
	s := newSite(t)
	leader, db := runOnFlakyDatabase(s)
	standby, _ := newStandby(t, s, db)
	require.NoError(t, os.Chtimes(standby.file.Path, time.Time{}, time.Now().Add(-time.Hour)))
	s.write(strings.Replace(s.withIdleGitea(), "count: 2", "count: 0", 1))
	require.NoError(t, leader.ask(t.Context(), reloadRequest, new(strings.Builder)))

	found, err := standby.takeoverFindings(t.Context(), db.view())
	require.NoError(t, err)
	assert.ErrorContains(t, newFailures(found, nil), "systems.git.gitea.tokenFile: no such file")
	next, err := standby.prepareToLead(t.Context(), db.view())
	require.NoError(t, err)
	defer next.close()
	assert.NotNil(t, next.file.Group("ci"))
	assert.Len(t, next.outages(), 1)
}
