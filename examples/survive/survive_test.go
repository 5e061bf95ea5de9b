//go:build linux || darwin

package main

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
	"github.com/swactor/provisioning/internal/test/verify"
)

// TestMain lets the test binary play the service and its machines.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && !strings.HasPrefix(os.Args[1], "-") {
		main()
		return
	}
	os.Exit(m.Run())
}

// processes asks the system for the machines whose directories are below dir, or
// once were. It trusts nothing that the backend has written.
func processes(dir string) (pids []int, err error) {
	out, err := exec.Command("ps", "-A", "-ww", "-o", "pid=,args=").Output()
	for line := range strings.Lines(string(out)) {
		if pid, args, _ := strings.Cut(strings.TrimSpace(line), " "); strings.Contains(args, " machine "+dir) {
			n, err := strconv.Atoi(pid)
			if err != nil {
				return nil, err
			}
			pids = append(pids, n)
		}
	}
	return pids, err
}

// newDir returns a directory for a service. No process of it outlives the test.
func newDir(t *testing.T) (string, *backend) {
	dir := t.TempDir()
	b, err := newBackend(dir)
	require.NoError(t, err)
	t.Cleanup(func() {
		pids, err := processes(dir)
		require.NoError(t, err)
		for _, pid := range pids {
			require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
		}
		require.Empty(t, pids, "processes were left")
	})
	return dir, b
}

// No answer of the operating system is lost, and an agent is part of its machine.
// The backend does not report that the machine of a ready node has died.
func TestBackendKeepsItsContract(t *testing.T) {
	t.Parallel()
	fakebackend.Check(t, func(t *testing.T) fakebackend.Subject {
		_, b := newDir(t)
		return fakebackend.Subject{
			Backend: b,
			Group:   group("", 0, "v1", "30ms"),
			Live: func(key provisioning.ExternalKey) (int, error) {
				pids, err := processes(b.home(key))
				return len(pids), err
			},
			Kill:     func(key provisioning.ExternalKey) error { return b.kill(t.Context(), b.home(key)) },
			Settle:   100 * time.Millisecond,
			Patience: 20 * time.Second,
		}
	}, "accepted-then-error", "agents", "node-lost")
}

func TestDemo(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	require.NoError(t, demo(t.Context(), &out), "%s", &out)
	require.Contains(t, out.String(), "0 machines run, 12 were ever rented")
}

// TestCrash kills the service at random moments, while its cluster grows, shrinks,
// gets a new image and is torn down. Some shapes are replaced before they are
// reached. Once a shape is reached, the machines must be exactly the desired ones,
// and no machine was rented twice.
func TestCrash(t *testing.T) {
	t.Parallel()
	dir, b := newDir(t)
	count := func() (counts [2]int) {
		running, rented, err := b.count()
		require.NoError(t, err)
		return [2]int{running, rented}
	}
	random := rand.New(rand.NewPCG(verify.Seed(), 0))
	kills, atWork, replaced, most := 0, 0, 0, 0 // most: how many machines may have been rented so far
	exact := true                               // the last shape was reached, so all of them have to be rented
	lastImage := ""
	for run := 0; kills < verify.Target(1000, 60); run++ {
		for step, want := range []struct {
			image    string
			machines int
			rented   int // how many the last shape did not have, and one for the rollout of each group
			added    int // slots that may get the old image first, because the new one has no canary yet
		}{{"v1", 12, 12, 0}, {"v1", 20, 8, 0}, {"v1", 6, 0, 0}, {"v2", 10, 12, 4}, {"v2", 16, 6, 6}, {"", 0, 0, 0}} {
			var groups []provisioning.NodeGroupSpec // none: a teardown
			if want.machines > 0 {
				groups = append(groups, group("fast", want.machines/2, want.image, "0s"), group("slow", want.machines/2, want.image, "50ms"))
			}
			require.NoError(t, configure(dir, provisioning.RunID(fmt.Sprint("run-", run)), groups...))
			if exact && want.image == lastImage { // no rollout runs
				want.added = 0
			}
			most, lastImage = most+want.rented+want.added, want.image

			reached := false
			for life := 1; !reached; life++ {
				if life > 1 && len(groups) > 0 && random.IntN(8) == 0 {
					replaced++
					break
				}
				before := count()
				ctx, cancel := context.WithTimeout(t.Context(), time.Duration(random.IntN(life*60_000))*time.Microsecond)
				killed, err := live(ctx, dir, func(line string) bool {
					reached = reached || line == done
					return reached
				})
				cancel()
				require.NoError(t, err)
				if killed {
					kills++
				}
				if !reached && count() != before {
					atWork++
				}
			}
			if !reached {
				exact = false
				continue
			}
			pids, err := processes(dir)
			require.NoError(t, err)
			require.Len(t, pids, want.machines, "run %d, step %d", run, step)
			homes, err := os.ReadDir(b.machines)
			require.NoError(t, err)
			require.Len(t, homes, want.machines, "run %d, step %d", run, step)
			rented := count()[1]
			require.LessOrEqual(t, rented, most, "run %d, step %d: machines were rented twice", run, step)
			if exact {
				require.GreaterOrEqual(t, rented, most-want.added, "run %d, step %d: machines were not replaced", run, step)
			}
			most, exact = rented, true
		}
	}
	verify.AtLeast(t, "kills", kills, verify.Target(1000, 60))
	verify.AtLeast(t, "kills while machines came or went", atWork, kills/10)
	verify.Note(t, "shapes replaced before they were reached", replaced)
	verify.Note(t, "machines", most)
}
