//go:build proof

// This file runs the job of task_linux_test.go under the real torchrun, which gives its worker a session of its own.

package cluster

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/internal/test/verify"
)

// Behind tee, the worker of a killed launcher keeps the pipe open, and so its try goes on. Rank 2 shows the other case.
const torchrunTask = `
  train:
    count: 3
    shape: {image: v1}
    membership: gang
    task: {maxRestarts: 3, maxDuration: 2h}
    env: {GLOO_SOCKET_IFNAME: eth0, OMP_NUM_THREADS: "1", OPENBLAS_NUM_THREADS: "1"}
    command:
      - counted
      - bash
      - -ec
      - |
        set -o pipefail
        set -- torchrun --nnodes "$SWACTOR_COUNT" --node-rank "$SWACTOR_INDEX" --master-addr "${SWACTOR_HOSTS_TRAIN%%,*}" "$DIR/exclusive.py"
        if [ "$SWACTOR_INDEX" = 2 ]; then "$@"; else "$@" 2>&1 | tee train.log; fi
        [ "$SWACTOR_INDEX" != 0 ] || { echo upload; grep ^result: train.log; } >>"$DIR/uploads"
`

func TestTorchrunNeverStartsBesideAnOldWorker(t *testing.T) {
	long(t, []string{"torchrun"}, func(l *lab) {
		for _, file := range []string{"train.py", "exclusive.py"} {
			write(l.T, path(file), read(l.T, "testdata/"+file))
		}
		write(l.T, path("provisiond.yaml"), fileHead+torchrunTask)
		write(l.T, path("holds"), "")
		k := &task{lab: l, name: "torchrun"}
		k.allow(0)
		k.runUntilDone()

		k.advance(15)
		k.survive("a launcher is killed", nil, func() { k.killLauncher(k.ranks()[2]) })

		starts := k.starts()
		k.killLauncher(k.ranks()[1])
		k.advance(25)
		require.Equal(k, starts, k.starts(), "the drain has to meet a worker without a launcher")
		drained := k.ranks()[0]
		k.survive("a rank is drained", []machine{drained}, func() { k.drain(drained) })

		k.advance(35)
		k.survive("a rank reboots", nil, func() {
			m := k.ranks()[1]
			first := k.firstProcessOf(m)
			k.signalProcess(first, syscall.SIGTERM)
			k.awaitOff(m, first)
			k.switchOn(m)
		})
		verify.Exactly(k, "torchrun: restarts that have counted", k.failures(), 1)

		k.allow(taskSteps)
		result := k.resultIn(k.awaitEnd())
		require.Equal(k, "upload\nresult: "+result+"\n", read(k.T, path("uploads")))
		verify.Exactly(k, "torchrun: workers that have found their GPU taken", len(glob(k.T, path("busy-*"))), 0)
	})
}

// killLauncher enters the PID namespace of the machine, in which the worker has noted the ID.
func (k *task) killLauncher(m machine) {
	k.Helper()
	run(k.T, "nsenter", "--target", k.firstProcessOf(m), "--pid", "sh", "-c", `kill -KILL "$0"`, read(k.T, path("launcher-"+m.id)))
}
