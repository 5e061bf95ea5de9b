//go:build scripts

package members

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/phonehome"
)

// pathOf returns the path of a file of a machine.
func (l *lab) pathOf(m Member, file string) string {
	return filepath.Join(l.dir, url.PathEscape(m.Key.Label()), file)
}

func (l *lab) isArmed(m Member) bool {
	scripts, err := os.ReadDir(l.pathOf(m, "per-boot"))
	if err != nil || len(scripts) != 1 {
		return false
	}
	info, err := scripts[0].Info()
	return err == nil && info.Mode() == 0o700 // it is whole
}

func (l *lab) switchOff(m Member) {
	l.t.Helper()
	l.await("it is off", func() bool {
		return !errors.Is(l.provider.SwitchOff(l.t.Context(), provisioning.FollowRequest{Key: m.Key}), provisioning.ErrStillWorking)
	})
}

func (l *lab) switchOn(m Member) {
	l.t.Helper()
	require.NoError(l.t, l.provider.SwitchOn(l.t.Context(), provisioning.FollowRequest{Key: m.Key}))
}

func (l *lab) reboot(m Member) {
	l.t.Helper()
	l.switchOff(m)
	l.switchOn(m)
}

// awaitUnanswered waits until the script of a machine has asked twice more in vain.
func (l *lab) awaitUnanswered(m Member) {
	l.t.Helper()
	failures := func() int {
		log, _ := os.ReadFile(l.pathOf(m, "home/log"))
		return strings.Count(string(log), "error: 502")
	}
	enough := failures() + 2
	l.await("it has asked in vain", func() bool { return failures() >= enough })
}

// serveOldScript answers a request for a script as l.release does. It leaves other requests as they are.
func (l *lab) serveOldScript(w http.ResponseWriter, r *http.Request) bool {
	body, _ := io.ReadAll(r.Body) // the handler fails too if the machine has hung up
	r.Body = io.NopCloser(bytes.NewReader(body))
	key, known := l.backend.Authenticate(r)
	switch {
	case known && l.release == "8c218144" && bytes.Contains(body, []byte("every_boot=no")):
		io.WriteString(w, l.oldArming(key))
	case string(body) != "script=1":
		return false
	case !known:
	case r.URL.Path == "/members":
		io.WriteString(w, l.oldScript("run"))
	default:
		io.WriteString(w, l.oldLoop(key))
	}
	return true
}

func (l *lab) oldScript(name string) string {
	text, err := os.ReadFile("testdata/" + name + "-" + l.release + ".txt")
	assert.NoError(l.t, err)
	return string(text)
}

func (l *lab) oldLoop(key provisioning.ExternalKey) string {
	return fmt.Sprintf("#!/bin/sh\nexport SWACTOR_NODE=%s\nrequire_setup=\n%s# end\n", key.Node, l.oldScript("loop"))
}

// oldArming returns the order every-boot. It takes the parts that no release has changed from the user data.
func (l *lab) oldArming(key provisioning.ExternalKey) string {
	n, _ := l.c.Driver().Node(key.Node)
	spec := n.Record.Spec
	spec.Boot.Args = slices.Clone(spec.Boot.Args)
	spec.Boot.Args[1] = "print_copy() { printf %s " + quote(compact(l.oldScript("run"))) + "; }\n" + l.oldScript("resume")
	userData := phonehome.Config{}.Script(provisioning.CreateLeaseRequest{Spec: spec})
	parts := regexp.MustCompile(`(?ms)^(command=.*)^if \[ -z "\$PHONEHOME" \].*^(post\(\).*)^load\(\)`).FindStringSubmatch(userData)
	return "every-boot\nwoken_for=every-boot\n" + parts[1] + parts[2] + "run_loop() {\n" + l.oldLoop(key) + "}\n" +
		l.oldScript("wake") + "# end of the next boot\n"
}

func TestScript_OfTheMachinesOfAnEarlierReleaseAQuorumComesBack(t *testing.T) {
	command := Commands{Command: commandOf("$SWACTOR_FOUNDING $SWACTOR_HOSTS_DB $TOKEN")}
	l := newLab(t, []Group{{ID: "db", Membership: Quorum}, {ID: "vault", Membership: Quorum}, {ID: "head"}}, []int{1, 1, 1}, []Commands{command, command, command})
	require.NoError(t, l.keeper.SetSecrets("vault", map[string]string{"TOKEN": "token"}))
	l.old.Store(true)
	l.run()
	db, vault, head := l.awaitUp("db", 0, 0), l.awaitUp("vault", 0, 0), l.awaitUp("head", 0, 0)
	l.await("the quorums are armed", func() bool { return l.isArmed(db) && l.isArmed(vault) })
	require.NoFileExists(t, l.pathOf(db, "home/.started"), "it runs the old script")

	l.off.Store(true)
	l.reboot(db)
	l.reboot(vault)
	assert.Equal(t, "0 "+db.Host, l.awaitLine("db-0.starts", 2))
	l.awaitUnanswered(vault)
	assert.Len(t, l.lines("vault-0.starts"), 1)
	l.off.Store(false)
	assert.Equal(t, "0 token", l.awaitLine("vault-0.starts", 2))

	l.reboot(db)
	assert.Equal(t, "0 "+db.Host, l.awaitLine("db-0.starts", 3))
	assert.Equal(t, db.Key, l.awaitUp("db", 0, 0).Key)
	assert.False(t, l.isArmed(head), "its loop would no longer watch the script")
}

// With the old script it would be told to found again, because the service has seen no member up.
func TestScript_AMachineKeepsItsOwnScriptAfterADowngrade(t *testing.T) {
	l := newLab(t, []Group{{ID: "head"}}, []int{1}, []Commands{{Command: commandOf("$SWACTOR_FOUNDING"), Health: []string{"false"}}})
	l.run()
	assert.Equal(t, "1", l.awaitLine("head-0.starts", 1))
	l.old.Store(true)
	l.reboot(List(l.c, "head")[0])
	assert.Equal(t, "0", l.awaitLine("head-0.starts", 2))
}

func TestScript_AMachineWithoutCloudInitStarts(t *testing.T) {
	l := newLab(t, []Group{{ID: "app"}}, []int{1}, []Commands{{Command: commandOf("")}})
	l.off.Store(true)
	l.run()
	var machines []string
	l.await("the machine boots", func() bool {
		machines, _ = filepath.Glob(filepath.Join(l.dir, "*", "per-boot"))
		return len(machines) == 1
	})
	require.NoError(t, os.Remove(machines[0]))
	l.off.Store(false)
	log, err := os.ReadFile(l.pathOf(l.awaitUp("app", 0, 0), "home/log"))
	require.NoError(t, err)
	assert.Contains(t, string(log), "will not start again after a reboot: no-cloud-init")
}

func TestScript_AMachineComesBackUnlessItDrains(t *testing.T) {
	command := []string{"sh", "-c", note + `note starts $SWACTOR_FOUNDING; trap 'note terms' TERM; until test -e "$OUT/end"; do sleep 0.3; done`}
	l := newLab(t, []Group{{ID: "head"}}, []int{1}, []Commands{{Command: command}})
	l.run()
	head := l.awaitUp("head", 0, 0)
	for boots := 2; boots <= 3; boots++ {
		l.reboot(head)
		assert.Equal(t, "0", l.awaitLine("head-0.starts", boots))
		l.await("it passes a check", func() bool { _, err := os.Stat(l.pathOf(head, "home/ready")); return err == nil })
	}
	assert.Equal(t, head.Key, l.awaitUp("head", 0, 0).Key)

	require.NoError(t, l.c.Retire(t.Context(), head.Key, "routine"))
	l.awaitLine("head-0.terms", 1)
	assert.False(t, l.isArmed(head))
	l.touch("end")
}

// The service has seen no member up, so its answer still says that the command may found a cluster.
func TestScript_AMachineThatRebootsBeforeItIsReadyDoesNotFoundAgain(t *testing.T) {
	l := newLab(t, []Group{{ID: "head"}}, []int{1}, []Commands{{
		Command: commandOf(`$SWACTOR_FOUNDING $(ls "$PHONEHOME/../per-boot" | wc -l)`),
		Health:  []string{"sh", "-c", `test -e "$OUT/caught up"`},
	}})
	l.run()
	assert.Equal(t, "1 1", l.awaitLine("head-0.starts", 1), "it is armed before the first start")
	head := List(l.c, "head")[0]
	l.reboot(head)
	assert.Equal(t, "0 1", l.awaitLine("head-0.starts", 2))
	l.touch("caught up")
	assert.Equal(t, head.Key, l.awaitUp("head", 0, 0).Key)
}

func TestScript_AfterAPowerCutOnlySecretsAndRanksWaitForTheService(t *testing.T) {
	const variables = `$SWACTOR_FOUNDING $SWACTOR_HOSTS_THE_HEAD $SWACTOR_HOSTS_APP $TOKEN`
	command := Commands{Command: commandOf(variables)}
	l := newLab(t, []Group{
		{ID: "the-head"}, {ID: "app", Needs: []provisioning.NodeGroupID{"the-head", "app"}}, {ID: "vault"}, {ID: "gang", Membership: Gang, Count: 1},
	}, []int{1, 1, 1, 1}, []Commands{command, {Command: command.Command, Change: []string{"sh", "-c", note + "note changes"}}, command, command})
	require.NoError(t, l.keeper.SetSecrets("vault", map[string]string{"TOKEN": "token"}))
	l.run()
	head, app, vault, rank := l.awaitUp("the-head", 0, 0), l.awaitUp("app", 0, 0), l.awaitUp("vault", 0, 0), l.awaitUp("gang", 0, 0)

	l.off.Store(true)
	for _, m := range []Member{app, vault, rank} {
		l.switchOff(m)
	}
	changes := len(l.lines("app-0.changes"))
	for _, m := range []Member{app, vault, rank} {
		l.switchOn(m)
	}
	assert.Equal(t, "0 "+head.Host+" "+app.Host, l.awaitLine("app-0.starts", 2))
	for _, m := range []Member{app, vault, rank} {
		l.awaitUnanswered(m)
	}
	assert.Len(t, l.lines("app-0.changes"), changes, "the list on the disk may be out of date")
	assert.Len(t, l.lines("vault-0.starts"), 1)
	assert.Len(t, l.lines("gang-0.starts"), 1)

	l.off.Store(false)
	assert.Equal(t, "0 token", l.awaitLine("vault-0.starts", 2))
	assert.Equal(t, "0", l.awaitLine("gang-0.starts", 2))
	l.awaitLine("app-0.changes", changes+1)
	assert.Len(t, l.lines("app-0.starts"), 2)
}

func TestScript_AMachineThatCannotWriteItsListComesBack(t *testing.T) {
	l := newLab(t, []Group{{ID: "peer", Needs: []provisioning.NodeGroupID{"peer"}}}, []int{1}, []Commands{{Command: commandOf("$SWACTOR_FOUNDING $SWACTOR_HOSTS_PEER")}})
	l.run()
	peer := l.awaitUp("peer", 0, 0)
	l.switchOff(peer)
	require.NoError(t, os.RemoveAll(l.pathOf(peer, "home/.swactor-members")))
	require.NoError(t, os.Symlink("/dev/full", l.pathOf(peer, "home/.swactor-members")))
	l.switchOn(peer)
	assert.Equal(t, "0 "+peer.Host, l.awaitLine("peer-0.starts", 2))
}

// scriptVariables returns every lower-case word of all scripts that a command is started through.
func scriptVariables(t *testing.T) map[string]bool {
	names := make(map[string]bool)
	for _, pattern := range []string{"scripts/*.sh", "../phonehome/scripts/*.sh", "../internal/supervise/shell/*.sh"} {
		files, err := filepath.Glob(pattern)
		require.NoError(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, m := range regexp.MustCompile(`\$[{(]*([a-z]\w*)|([a-z]\w*)=`).FindAllStringSubmatch(compact(string(source)), -1) {
				names[m[1]+m[2]] = true
			}
		}
	}
	return names
}

func TestScript_AllCommandsGetTheEnvAsWritten(t *testing.T) {
	names := slices.Sorted(maps.Keys(scriptVariables(t)))
	withOddValues := []string{"script", "direct", "version", "timeout", "environment"}
	require.Subset(t, names, withOddValues)
	for some := range slices.Chunk(names, len(names)/2+1) { // a boot has no room for all of them
		want := make(map[string]string)
		for _, name := range some {
			if !strings.HasSuffix(name, "_proxy") {
				want[name] = "x"
			}
		}
		for _, name := range withOddValues {
			want[name] = "it's \"$1\"\n\\ \n"
		}
		t.Run("from "+some[0], func(t *testing.T) { checkEnvOfAllCommands(t, want) })
	}
}

func checkEnvOfAllCommands(t *testing.T, want map[string]string) {
	var env []string
	for name, value := range want {
		env = append(env, name, value)
	}
	dump := func(name string) string {
		return `env -0 >"$OUT/.` + name + `" && mv "$OUT/.` + name + `" "$OUT/` + name + `"`
	}
	l := newLab(t, []Group{{ID: "app"}}, []int{1}, []Commands{{
		Command: []string{"sh", "-c", dump("command") + "; exec sleep 1000"},
		Health:  []string{"sh", "-c", dump("health")},
		Change:  []string{"sh", "-c", dump("change")},
	}}, env...)
	l.run()
	check := func(files ...string) {
		for _, file := range files {
			got := make(map[string]string)
			l.awaitLine(file, 1)
			for variable := range strings.SplitSeq(strings.Join(l.lines(file), "\n"), "\x00") {
				if name, value, _ := strings.Cut(variable, "="); want[name] != "" {
					got[name] = value
				}
			}
			assert.Equal(t, want, got, file)
		}
	}
	app := l.awaitUp("app", 0, 0)
	check("command", "health")

	l.switchOff(app)
	require.NoError(t, errors.Join(os.Remove(filepath.Join(l.out, "command")), os.Remove(filepath.Join(l.out, "health"))))
	l.switchOn(app)
	check("command", "health", "change")
}
