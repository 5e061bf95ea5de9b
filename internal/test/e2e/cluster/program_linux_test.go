//go:build proof

// This file changes the programs of databases that take writes, as in docs/programs.md.

package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

const etcdWithFlags = `  etcd:
    count: 3
    membership: quorum
    shape: {image: v1}
    files: app
    secretFiles: {TOKEN: token}
    command: counted sh "$SWACTOR_FILES/start.sh" --snapshot-count=5000
    healthCommand: test ! -e "$DIR/expired" && etcdctl --endpoints "$SWACTOR_HOST:2379" get health
`

// Its data has a relative path, so it would be lost if the working directory moved.
const startEtcd = `me=$SWACTOR_HOST
exec etcd --name "$me" --data-dir data --heartbeat-interval 300 --election-timeout 3000 \
	--initial-cluster "$(echo "$SWACTOR_HOSTS_ETCD" | sed -E 's|[^,]+|&=http://&:2380|g')" \
	--listen-peer-urls "http://$me:2380" --initial-advertise-peer-urls "http://$me:2380" \
	--listen-client-urls "http://$me:2379" --advertise-client-urls "http://$me:2379" "$@"
`

func TestEtcdChangesItsProgramInPlace(t *testing.T) {
	long(t, etcdPrograms, func(l *lab) {
		require.NoError(l, os.Mkdir(path("app"), 0o755))
		write(l.T, path("app/start.sh"), startEtcd)
		write(l.T, path("token"), "the-first-secret")
		members := l.begin(etcdWithFlags, 3)
		group := replace(l.T, etcdWithFlags, "5000", "7000")

		l.measure(etcd, trial{name: "etcd, a new flag with kill -9", restarted: members, act: func() {
			l.change(group)
			l.awaitRestart(members[0])
			l.killService()
			l.startService()
			l.awaitProgram(members, "cmdline", "--snapshot-count=7000")
		}})
		l.measure(etcd, trial{name: "etcd, a bad flag and the way back", restarted: members[:1], crashes: true, act: func() {
			l.change(replace(l.T, group, "--snapshot-count", "--snapshot-cuont"))
			refusal, err := l.try("wait", "-timeout", patience.String())
			require.Error(l, err)
			require.Contains(l, refusal, "does not work")
			l.killService()
			l.startService()
			l.awaitAcknowledged(members[1:]...)
			l.change(group)
			l.awaitProgram(members, "cmdline", "--snapshot-count=7000")
		}})
		l.measure(etcd, trial{name: "etcd, a corrected check", act: func() {
			require.NoError(l, os.WriteFile(path("expired"), nil, 0o644))
			await(l.T, "all checks fail", func() error { return unless(len(l.up()) == 0, "some pass") })
			l.change(replace(l.T, group, "expired", "renewed"))
			l.settleEtcd(3)
		}})
		l.measure(etcd, trial{name: "etcd, a new secret", restarted: members, act: func() {
			write(l.T, path("token"), "the-second-secret")
			l.do("reload")
			l.do("restart", "etcd")
			l.awaitProgram(members, "environ", "TOKEN=the-second-secret")
		}})
		l.requireFounders(members...)
	})
}

// awaitProgram lets provisiond wait, and then asks the kernel what each etcd was started with.
func (l *lab) awaitProgram(members []machine, file, want string) {
	l.Helper()
	l.do("wait", "-timeout", patience.String())
	for _, m := range members {
		require.Contains(l, read(l.T, filepath.Join("/proc", l.processOf(m, "etcd"), file)), want)
	}
}

const postgresWithFlags = `  db:
    count: 1
    membership: quorum
    shape: {image: v1}
    env: {PHONEHOME_USER: postgres}
    command:
      - counted
      - sh
      - -ec
      - |
        if [ "$SWACTOR_FOUNDING" = 1 ]; then
          initdb -U postgres --auth trust data
          echo 'host all all samenet trust' >>data/pg_hba.conf
        fi
        exec postgres -D data -h "$SWACTOR_HOST" -k "" -c max_connections=50
    healthCommand: [sh, -c, 'pg_isready -h "$SWACTOR_HOST"']
`

func TestASinglePostgreSQLOfTheLastReleaseGetsANewSetting(t *testing.T) {
	released := buildRelease(t, "8c218144")
	long(t, postgresPrograms, func(l *lab) {
		present := os.Getenv("PROVISIOND")
		l.Setenv("PROVISIOND", released)
		write(l.T, path("provisiond.yaml"), replace(l.T, fileHead, "version: 3", "version: 2")+postgresWithFlags)
		l.startService()
		members := l.settle(1)
		db := members[0]
		_, err := query(l.Context(), db.host(), "create table numbers (n int)")
		require.NoError(l, err)

		set := func(connections string) { l.change(replace(l.T, postgresWithFlags, "=50", "="+connections)) }
		requireSetting := func(connections int) {
			l.do("wait", "-timeout", patience.String())
			got, err := query(l.Context(), db.host(), "show max_connections")
			require.NoError(l, err)
			require.Equal(l, []int{connections}, got)
		}
		l.measure(single, trial{name: "a single PostgreSQL, the upgrade to version 3", act: func() {
			l.killService()
			l.Setenv("PROVISIOND", present)
			l.startService()
			set("50")
			requireSetting(50)
		}})
		l.measure(single, trial{name: "a single PostgreSQL, a first new setting", restarted: []machine{db, db}, act: func() {
			set("60")
			await(l.T, "the status asks for a reboot", func() error { return l.statusHas("Reboot that machine once") })
			l.reboot(db, members)
			requireSetting(60)
		}})
		l.measure(single, trial{name: "a single PostgreSQL, a further setting", restarted: members, act: func() {
			set("70")
			requireSetting(70)
		}})
		l.requireFounders(db)
	})
}

// buildRelease returns the path of a released provisiond. It builds that outside the namespaces, and only for the full form.
func buildRelease(t *testing.T, commit string) string {
	binary, err := filepath.Abs(root + "/bin/provisiond-" + commit)
	require.NoError(t, err)
	if _, err := os.Stat(binary); err == nil || testing.Short() || !verify.Full() {
		return binary
	}
	steps := []string{`git -C "$1" archive "$2" | tar -x -C "$3"`, `go build -C "$3/cmd/provisiond" -o "$4" .`}
	run(t, "sh", "-ec", strings.Join(steps, "\n"), "build", root, commit, t.TempDir(), binary)
	return binary
}
