//go:build linux

package daemon

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/findings"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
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
			leading, db := runOnFlakyDatabase(s)
			reload := func(version string) {
				s.write("groups: {}\n# " + version)
				require.NoError(t, leading.ask(t.Context(), reloadRequest, new(strings.Builder)))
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

			found, err := standby.takeoverFindings(t.Context(), db.View())
			require.NoError(t, err)
			if c.warning == "" {
				assert.Empty(t, found)
			} else if assert.Len(t, found, 1) {
				assert.ErrorContains(t, found[0].Err, c.warning)
			}
			state := standby.file.State
			next, err := standby.prepareToLead(t.Context(), db.View())
			require.NoError(t, err)
			defer next.Close()
			assert.True(t, strings.HasSuffix(string(next.File.Text), "# "+c.want), "%s", next.File.Text)
			assert.Equal(t, state, next.File.State)
			assert.Equal(t, c.want == "leader's" && c.warning != "", standby.kept.file == next.File, "the status says why its own file is not in force")
		})
	}
}

// newStandby returns a process on another host that has started with the leader's file, and a function that edits that file.
func newStandby(t *testing.T, s *site, db storage.Database) (standby *Service, edit func(from, to string)) {
	text, err := os.ReadFile(s.path(fleettest.File))
	require.NoError(t, err)
	host := &site{t: t, dir: t.TempDir()}
	host.put(fleettest.File, string(text))
	file, err := config.Read(filepath.Join(host.dir, fleettest.File))
	require.NoError(t, err)
	standby = New(file)
	standby.db = db
	require.NoError(t, standby.noteStored(t.Context(), db.View()))
	return standby, host.edit
}

func TestAStandbyWarnsOfASecretThatOnlyTheLeaderHas(t *testing.T) {
	s := newSite(t)
	leading, db := runOnFlakyDatabase(s)
	standby, _ := newStandby(t, s, db)
	require.NoError(t, os.Chtimes(standby.file.Path, time.Time{}, time.Now().Add(-time.Hour)))
	gitea := httptest.NewServer(http.HandlerFunc(fleettest.AnswerAsEmptyAccount))
	t.Cleanup(gitea.Close)
	s.put("token", "secret")
	s.write(fmt.Sprintf(fleettest.GiteaGroup, gitea.URL))
	require.NoError(t, leading.ask(t.Context(), reloadRequest, new(strings.Builder)))

	found, err := standby.takeoverFindings(t.Context(), db.View())
	require.NoError(t, err)
	assert.ErrorContains(t, findings.NewFailures(found, nil), "systems.git.gitea.tokenFile: no such file")
	next, err := standby.prepareToLead(t.Context(), db.View())
	require.NoError(t, err)
	defer next.Close()
	assert.NotNil(t, next.File.Group("ci"))
	assert.Len(t, next.Outages(), 1)
}

func TestATakeoverKeepsTheImageOfTheLeader(t *testing.T) {
	account := fleettest.NewImageAccount()
	server := httptest.NewServer(account)
	t.Cleanup(server.Close)
	for _, variable := range fleettest.AWSAt(server.URL) {
		name, value, _ := strings.Cut(variable, "=")
		t.Setenv(name, value)
	}
	// A file with ec2 cannot have its URL on loopback, so it needs the key listen.
	s := &site{t: t, dir: t.TempDir(), home: `fleet.invalid", listen: "` + fleettest.FreeAddress(t, "127.0.0.3"), page: fleettest.FreeAddress(t, "127.0.0.4")}
	leading, db := runOnFlakyDatabase(s)
	s.write("providers: {eu: {ec2: {region: eu-west-1}}}\ngroups: {w: {count: 0, command: [a], shape: {image: self/ci-*, instanceType: t3.micro}}}")
	require.NoError(t, leading.ask(t.Context(), reloadRequest, new(strings.Builder)))
	standby, edit := newStandby(t, s, db)
	account.Publish(2)
	require.NoError(t, leading.ask(t.Context(), reloadRequest, new(strings.Builder)))

	for _, c := range []struct {
		name, from, to string
		version        int
	}{
		{"the same file, and a newer image", "ci-*", "ci-*", 3},
		{"another file in an outage", "[a]", "[b]", 0},
		{"another reference in an outage", "ci-*", "other-*", 0},
	} {
		account.Publish(c.version)
		edit(c.from, c.to)
		next, err := standby.prepareToLead(t.Context(), db.View())
		require.NoError(t, err, c.name)
		next.Close()
		assert.Equal(t, "ami-eu-west-1-2", next.Shape("lab").Groups[0].Shape.Image, c.name)
	}
	assert.ErrorIs(t, standby.kept.finding.Err, fleet.ErrUnresolved)
}
