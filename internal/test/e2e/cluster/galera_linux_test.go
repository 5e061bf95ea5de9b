//go:build proof

// This file tests a quorum with MariaDB Galera. After a power cut, it serves again only once all its members are back.

package cluster

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

var galeraPrograms = []string{"mariadbd", "mariadb", "rsync"}

const galeraGroup = `
  galera:
    count: 3
    shape: {image: v1}
    membership: quorum
    health: {toleranceSeconds: 3m}
    command: [counted, galera-member]
    healthCommand: [sh, -c, 'mariadb --no-defaults -h 127.0.0.1 -Ne "show status like \"wsrep_local_state_comment\"" | grep Synced']
`

func TestGaleraSurvivesAPowerCut(t *testing.T) {
	long(t, galeraPrograms, func(l *lab) {
		l.measurePowerCut(galera, l.beginGalera(), longerThanTolerance)
	})
}

func TestGaleraComesBackWithoutTheService(t *testing.T) {
	long(t, galeraPrograms, func(l *lab) {
		members := l.beginGalera()
		l.measureReturnWithoutService(galera, members)
		l.measureReboots(galera, members)
	})
}

func (l *lab) beginGalera() []machine {
	l.Helper()
	members := l.begin(galeraGroup, 3)
	_, err := queryGalera(l.Context(), members[0].host(), "create database lab; create table lab.numbers (n int primary key)")
	require.NoError(l, err)
	return members
}

// galera has a row for each number.
var galera = database{
	name: "Galera", server: "mariadbd",
	writers: "galera-", readers: "galera-",
	write: func(ctx context.Context, host string, number int) error {
		_, err := queryGalera(ctx, host, fmt.Sprintf("insert into lab.numbers values (%d)", number))
		return err
	},
	read: func(ctx context.Context, host string) ([]int, error) {
		return queryGalera(ctx, host, "set wsrep_sync_wait = 1; select n from lab.numbers")
	},
}

func queryGalera(ctx context.Context, host, sql string) ([]int, error) {
	out, err := exec.CommandContext(ctx, "mariadb", "--no-defaults", "--skip-ssl", "-N", "-h", host, "-e", sql).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, out)
	}
	return parseNumbers(strings.Fields(string(out)))
}
