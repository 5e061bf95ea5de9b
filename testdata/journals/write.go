// Write makes the files of this directory. Copy it to a checkout of the commit
// that they are named after:
//
//	go run testdata/journals/write.go > COMMIT.jsonl 2> COMMIT.billed
//
// For cfb7741, first replace Billed with Held and remove the context.
//
// Each line of COMMIT.billed has the
// length of the journal after a pass, and the slots that the driver then reported.
package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"time"

	p "github.com/swactor/provisioning"
)

// executor refuses calls, fails them in every class, and answers late or twice.
type executor struct {
	driver *p.ClusterDriver
	random *rand.Rand
	late   map[p.OperationID]p.Completion
}

func (x executor) Submit(e p.Effect) (bool, error) {
	c := p.Completion{Operation: e.Operation, Kind: e.Kind}
	if e.Kind == p.CreateLease || e.Kind == p.DestroyLease {
		c.Class = p.FailureClass(x.random.IntN(6) % 5)
	}
	if e.Kind == p.CreateLease && (c.Class == p.ClassNone || c.Class == p.ClassLeaseLost) && x.random.IntN(4) > 0 {
		c.Lease = p.ProviderLeaseID(fmt.Sprint("lease-", e.Key.Attempt))
	}
	if e.Kind == p.LookupEndpoint {
		c.Class, c.Message = p.ClassLeaseLost, "the machine is dead"
	}
	o := p.Observation{Kind: p.OperationCompleted, Node: e.Key.Node, Attempt: e.Key.Attempt, Completion: c}
	switch x.random.IntN(8) {
	case 0:
		return false, errors.New("the queue is full")
	case 1:
		x.late[e.Operation] = c
	case 2: // no answer, not even at the deadline
	case 3:
		x.driver.Deliver(o)
		o.Completion.Class = p.ClassLeaseLost
		x.driver.Deliver(o)
	default:
		x.driver.Deliver(o)
	}
	return false, nil
}

func (x executor) Expire(id p.OperationID) p.Completion { return x.late[id] }
func (executor) Retire(p.NodeAttemptID)                 {}
func (executor) Running() []p.RunningCall               { return nil }

func shape(generation uint64, count int) p.ClusterShape {
	return p.ClusterShape{RunID: "old", Generation: generation, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: count}}}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var journal bytes.Buffer
	driver, err := p.NewClusterDriver(shape(1, 5), p.Config{Journal: &journal})
	check(err)
	x := executor{driver, rand.New(rand.NewPCG(1, 0)), make(map[p.OperationID]p.Completion)}
	now := time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)
	for pass := range 50 {
		if pass == 35 {
			check(driver.UpdateDesired(context.Background(), shape(2, 3)))
		}
		driver.Trigger()
		_, err := driver.DriveNext(now.Add(time.Duration(pass)*2*time.Minute), x)
		check(err)
		fmt.Fprint(os.Stderr, journal.Len(), ":")
		for _, s := range driver.Billed() {
			fmt.Fprintf(os.Stderr, " %s/%s/%d,%s,%t", s.Key.Run, s.Key.Node, s.Key.Attempt, s.Lease, s.Unresolved)
		}
		fmt.Fprintln(os.Stderr)
	}
	_, err = journal.WriteTo(os.Stdout)
	check(err)
}
