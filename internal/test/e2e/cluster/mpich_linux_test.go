//go:build proof

// This file tests a gang with MPICH, and the job in testdata/allreduce.c.

package cluster

import (
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const mpichGroup = `
  train:
    count: 3
    shape: {image: v1}
    membership: gang
    command: [counted, mpi-rank]
    healthCommand: [pgrep, -x, allreduce]
`

func TestMPICHStartsAllRanksAgain(t *testing.T) {
	long(t, []string{"mpicc.mpich", "mpiexec.hydra", "perl"}, func(l *lab) {
		run(l.T, "mpicc.mpich", "-o", path("allreduce"), "testdata/allreduce.c")
		ranks := l.begin(mpichGroup, 3)
		l.measure(mpich, trial{name: "MPICH, kills and reloads", act: func() {
			l.killAndReload()
			l.settle(3)
		}})
		l.measure(mpich, trial{name: "MPICH, a rank crashes", restarted: ranks, act: func() {
			l.signal(ranks[1], "allreduce", syscall.SIGKILL)
			l.awaitRestart(ranks...)
			l.settle(3)
		}})
		l.measure(mpich, trial{name: "MPICH, a rank is drained", newMachines: 1, restarted: ranks[:2], act: func() {
			l.drain(ranks[2])
			l.settle(3, ranks[2])
		}})
	})
}

// mpich acknowledges a number once a step of all three ranks has put it into the checkpoint. That file outlives
// the machines, as on shared storage, so these writes show only when the job makes progress.
var mpich = database{
	writers: "train-0", readers: "train-0",
	write: func(ctx context.Context, host string, number int) error {
		if err := os.WriteFile(path("request"), []byte(strconv.Itoa(number)), 0o600); err != nil {
			return err
		}
		for ctx.Err() == nil {
			time.Sleep(writeInterval)
			if done, err := readCheckpoint(ctx, host); err != nil || slices.Contains(done, number) {
				return err
			}
		}
		return ctx.Err()
	},
	read: readCheckpoint,
}

func readCheckpoint(context.Context, string) ([]int, error) {
	text, err := os.ReadFile(path("checkpoint"))
	if err != nil {
		return nil, err
	}
	var numbers []string
	for line := range strings.Lines(string(text)) {
		if number, byAllRanks := strings.CutSuffix(line, " 3\n"); byAllRanks {
			numbers = append(numbers, number)
		}
	}
	return parseNumbers(numbers)
}
