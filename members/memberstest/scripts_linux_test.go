//go:build scripts

package memberstest_test

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/members/memberstest"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

// play is each command of the story. It adds what it sees to the file $SEEN of the test, and playInMemory does the same.
const play = `
echo "$1 files=$(cat "$SWACTOR_FILES/version") here=$(cat version) past=$(cat past) founding=$SWACTOR_FOUNDING" \
	"list=$(grep -c . "$PHONEHOME/members") $(env | grep -o '^SWACTOR_[A-Z_]*' | grep -v STAMP | LC_ALL=C sort | xargs)" >>"$SEEN"
printf %s "$1," >>past
case $1 in
db) exec sleep 600 ;;
job) cp past "$SWACTOR_OUTPUTS" && grep -q job,job past ;;
esac`

func playInMemory(t *testing.T, ctx context.Context, p *memberstest.Process) int {
	if p.Args[0] == "true" {
		return 0
	}
	cat := func(name string) string { data, _ := p.ReadFile(name); return string(data) }
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(p.Env)), func(name string) bool { return !strings.HasPrefix(name, "SWACTOR_") })
	role := p.Args[len(p.Args)-1]
	seen, _ := os.ReadFile(p.Env["SEEN"])
	assert.NoError(t, os.WriteFile(p.Env["SEEN"], fmt.Appendf(seen, "%s files=%s here=%s past=%s founding=%s list=%d %s\n", role, cat(p.Env["SWACTOR_FILES"]+"/version"),
		cat("version"), cat("past"), p.Env["SWACTOR_FOUNDING"], strings.Count(cat(p.Env["PHONEHOME"]+"/members"), "\n"), strings.Join(names, " ")), 0o600))
	assert.NoError(t, p.WriteFile("past", []byte(cat("past")+role+",")))
	switch role {
	case "db":
		<-ctx.Done()
	case "job":
		if assert.NoError(t, p.WriteFile(p.Env["SWACTOR_OUTPUTS"]+"/past", []byte(cat("past")))); !strings.Contains(cat("past"), "job,job") {
			return 1
		}
	}
	return 0
}

// story founds a database, changes its files, cuts its power, and runs a job that fails once. It returns all that was seen.
func story(t *testing.T, provider phonehome.Provider, home phonehome.Config, connect func(http.Handler), reboot func(provisioning.ExternalKey)) string {
	backend, err := phonehome.New(provider, home)
	require.NoError(t, err)
	m, err := clusters.Open(t.Context(), clusters.Config{Backend: backend, Store: new(fakebackend.Store)})
	require.NoError(t, err)
	connect(m.Handler(backend))
	go m.Run(t.Context())
	defer func() {
		assert.NoError(t, m.Delete(t.Context(), "a"))
		_, err := m.Wait(t.Context(), "a")
		assert.ErrorIs(t, err, clusters.ErrNotFound)
	}()

	dir, all := t.TempDir(), make(clusters.Groups)
	read := func(name string) string { text, _ := os.ReadFile(filepath.Join(dir, name)); return string(text) }
	deploy := func(id provisioning.NodeGroupID, version string, kind members.Group) *provisioning.Controller {
		kind.Program = &members.Program{Commands: members.Commands{Command: []string{"sh", "-c", play, "sh", string(id)}, Health: []string{"true"}},
			Setup: []string{"sh", "-c", play, "sh", "setup"}, Env: map[string]string{"SEEN": dir + "/seen"}, Files: fstest.MapFS{"version": {Data: []byte(version), Mode: 0o644}}}
		all[id] = clusters.Group{Machines: provisioning.NodeGroupSpec{Count: 1}, Members: kind}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		require.NoError(t, m.Apply(ctx, "a", clusters.Spec{Groups: all}))
		c, err := m.Wait(ctx, "a")
		require.NoError(t, err)
		return c.Controller
	}
	deploy("db", "one", members.Group{Membership: members.Quorum})
	c, before := deploy("db", "two", members.Group{Membership: members.Quorum}), read("seen")
	reboot(members.List(c, "db")[0].Key)
	require.Eventually(t, func() bool { return read("seen") != before }, 5*time.Minute, time.Second)
	c = deploy("job", "three", members.Group{WaitForAddress: true, Task: &members.Task{MaxDuration: -1, MaxRestarts: 1, Outputs: dir}})
	result := members.ResultOf(c, "job")
	require.Equal(t, []any{1, 1, "setup,job,job,"}, []any{result.Done, result.Failures, read(string(c.Status().RunID) + "/job/latest/0/past")})
	return read("seen")
}

func TestMachinesInMemoryAgreeWithTheRealScripts(t *testing.T) {
	home := phonehome.Config{URL: "https://service.test/home", Secret: []byte(strings.Repeat("s", 32))}
	var inMemory string
	synctest.Test(t, func(t *testing.T) {
		machines := memberstest.New(memberstest.Config{Cloud: fakebackend.New(fakebackend.Config{}), Home: home,
			Exec: func(ctx context.Context, p *memberstest.Process) int { return playInMemory(t, ctx, p) }})
		defer machines.Close()
		inMemory = story(t, machines, home, machines.Connect, func(key provisioning.ExternalKey) {
			require.True(t, machines.PowerOff(key) && machines.PowerOn(key))
		})
	})

	mux := http.NewServeMux()
	server := httptest.NewServer(mux)
	defer server.Close()
	home.URL = server.URL + "/home"
	local, err := localmachine.New(localmachine.Config{Dir: t.TempDir(), Script: home.Script, Loopback: true})
	require.NoError(t, err)
	real := story(t, local, home, func(h http.Handler) { mux.Handle("/", h) }, func(key provisioning.ExternalKey) {
		for _, flip := range []func(context.Context, provisioning.FollowRequest) error{local.SwitchOff, local.SwitchOn} {
			require.Eventually(t, func() bool { return flip(t.Context(), provisioning.FollowRequest{Key: key}) == nil }, time.Minute, time.Second)
		}
	})
	require.Equal(t, real, inMemory)
}
