//go:build linux

// This file measures what a change of a program costs, in place and with "inPlace: false".

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// steadyTime is how long a member of a quorum has to be healthy before the next may restart.
const steadyTime = 30 * time.Second

// longestPause is the time between the reports of a machine that skips some.
const longestPause = 6 * reportInterval

// cost is that of one change, from the start of "provisiond reload".
type cost struct {
	took       time.Duration
	needed     time.Duration // the part of took in which a member restarted or had yet to be steady
	machines   int           // that were rented
	emptyDisks int           // starts without data, each of which needs a copy or has lost it
}

func (c cost) String() string {
	return fmt.Sprintf("%.1f s, %d new machines, %d empty disks", c.took.Seconds(), c.machines, c.emptyDisks)
}

// change is a story that edits the files of a group.
type change struct {
	name, what string
	example    string
	machines   int
	edits      []edit
	target     time.Duration // for the time that was not needed, in place
	measure    func(c *cluster, ctx context.Context, inPlace bool) (cost, error)
}

var (
	// noteStarts lets each start of etcd append "VERSION HOST kept" or "VERSION HOST empty" to the file "starts".
	noteStarts = edit{"etcd/start.sh", "\npeers=", `
[ -d "$data/member" ] && disk=kept || disk=empty
echo "old $me $disk" >>'{dir}/starts'
peers=`}
	newFlag = []edit{{"etcd/start.sh", `echo "old`, `echo "new`}, {"etcd/start.sh", "exec etcd", "exec etcd --snapshot-count 5000"}}
)

var changes = []change{
	{"quorum", "a new flag for three members of etcd", "etcd", 4, []edit{noteStarts}, 10 * time.Second, (*cluster).changeQuorum},
	{"single", "a single etcd, until its new command starts", "etcd", 2, []edit{noteStarts, {configFile, "count: 3", "count: 1"}},
		6 * time.Second, (*cluster).changeSingle},
	{"task", "an edited task with `keepFor`, until its outputs have arrived", "task", 2,
		[]edit{{configFile, ", interval: 1s", ""}, {configFile, "    task:\n", "    task:\n      keepFor: 10m\n"}, {"task/train.sh", "sleep 3\n", ""}},
		6 * time.Second, (*cluster).changeTask},
}

// measureChanges prints the median run of each change. With "inPlace: false" it makes only one, which has no target.
func measureChanges(ctx context.Context, binary string, names []string, runs int, short bool) error {
	table := "| change | in place | beyond restarts and waits for steadiness | target | `inPlace: false` |\n|---|---|---|---|---|\n"
	var missed []error
	for _, name := range names {
		i := slices.IndexFunc(changes, func(c change) bool { return c.name == name })
		if i < 0 {
			return fmt.Errorf("-changes: %q is not quorum, single or task", name)
		}
		c, costs := changes[i], make([]cost, runs+1)
		for run := range costs {
			var err error
			if costs[run], err = c.play(ctx, binary, run < runs); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
			log.Printf("%s: %v; %.1f s were needed", name, costs[run], costs[run].needed.Seconds())
		}
		inPlace, replacing := costs[:runs], costs[runs]
		slices.SortFunc(inPlace, func(a, b cost) int { return cmp.Compare(a.overhead(), b.overhead()) })
		median := inPlace[runs/2]
		table += fmt.Sprintf("| %s | %v | %.1f s | %.0f s | %v |\n", c.what, median, median.overhead().Seconds(), c.target.Seconds(), replacing)
		if median.overhead() > c.target && !short || slices.ContainsFunc(inPlace, func(c cost) bool { return c.machines+c.emptyDisks > 0 }) {
			missed = append(missed, fmt.Errorf("%s misses its target", name))
		}
	}
	fmt.Print(table)
	return errors.Join(missed...)
}

func (c cost) overhead() time.Duration { return c.took - c.needed }

func (ch change) play(ctx context.Context, binary string, inPlace bool) (result cost, err error) {
	s := story{example: ch.example, machines: ch.machines}
	s.measure = func(c *cluster, ctx context.Context) (_ time.Duration, err error) {
		if result, err = ch.measure(c, ctx, inPlace); err != nil {
			return 0, err
		}
		events, logErr := c.read("log")
		starts, err := c.starts("new")
		result.machines = strings.Count(events, " MachineRented ") - c.machines
		result.emptyDisks = len(slices.DeleteFunc(starts, func(s start) bool { return s.hasData }))
		return result.took, errors.Join(logErr, err)
	}
	edits := append(slices.Clone(ch.edits), edit{configFile, "    files:", fmt.Sprintf("    inPlace: %t\n    files:", inPlace)})
	_, err = play(ctx, binary, s, edits...)
	return result, err
}

// read returns "" for a file that does not exist yet.
func (c *cluster) read(name string) (string, error) {
	text, err := os.ReadFile(filepath.Join(c.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return string(text), err
}

// start is a line that noteStarts has written.
type start struct {
	host    string
	hasData bool
}

func (c *cluster) starts(version string) (starts []start, err error) {
	text, err := c.read("starts")
	for line := range strings.Lines(text) {
		if fields := strings.Fields(line); len(fields) == 3 && fields[0] == version {
			starts = append(starts, start{fields[1], fields[2] == "kept"})
		}
	}
	return starts, err
}

// poll returns once a condition holds or fails.
func poll(ctx context.Context, holds func() (bool, error)) error {
	for {
		if done, err := holds(); done || err != nil {
			return err
		}
		if err := sleep(ctx, pollGap/2); err != nil {
			return err
		}
	}
}

// deploy lets the machines settle into their routine, and reloads at a random point between two reports. It returns that time.
func (c *cluster) deploy(ctx context.Context, group string, edits ...edit) (time.Time, error) {
	if err := errors.Join(sleep(ctx, steadyTime+reportInterval+rand.N(longestPause)), c.apply(edits...)); err != nil {
		return time.Time{}, err
	}
	began := time.Now()
	_, err := c.command(ctx, "reload", group)
	return began, err
}

// changeQuorum ends when all three members are healthy with the new flag. Each restart follows a wait for steadiness, even
// the first, because a reload begins a new keeper that has yet to see the members healthy.
func (c *cluster) changeQuorum(ctx context.Context, inPlace bool) (result cost, err error) {
	const members = 3
	if _, err := c.comeUp(ctx); err != nil {
		return cost{}, err
	}
	old, err := c.starts("old")
	if err != nil {
		return cost{}, err
	}
	began, err := c.deploy(ctx, "etcd", newFlag...)
	if err != nil {
		return cost{}, err
	}
	isDown := func(s start) bool { return !isHealthy(s.host) }
	last, restarting := time.Now(), time.Duration(0)
	err = poll(ctx, func() (bool, error) {
		if inPlace && slices.ContainsFunc(old, isDown) {
			restarting += time.Since(last)
		}
		last = time.Now()
		starts, err := c.starts("new")
		starts = slices.CompactFunc(starts, func(a, b start) bool { return a.host == b.host })
		return len(starts) == members && !slices.ContainsFunc(starts, isDown), err
	})
	return cost{took: time.Since(began), needed: restarting + members*steadyTime}, err
}

var etcdClient = http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}

func isHealthy(host string) bool {
	response, err := etcdClient.Get("http://" + host + ":2379/health")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (c *cluster) changeSingle(ctx context.Context, inPlace bool) (cost, error) {
	if _, err := c.comeUp(ctx); err != nil {
		return cost{}, err
	}
	began, err := c.deploy(ctx, "etcd", newFlag...)
	if err == nil && !inPlace { // the service does not erase the only copy by itself
		_, err = c.command(ctx, "drain", "-force", "etcd-0")
	}
	if err != nil {
		return cost{}, err
	}
	err = poll(ctx, func() (bool, error) {
		starts, err := c.starts("new")
		return len(starts) > 0, err
	})
	return cost{took: time.Since(began)}, err
}

func (c *cluster) changeTask(ctx context.Context, _ bool) (cost, error) {
	if err := c.awaitOutputs(ctx, "the result"); err != nil {
		return cost{}, err
	}
	began, err := c.deploy(ctx, "train", edit{"task/train.sh", "the result", "another result"})
	if err == nil {
		err = c.awaitOutputs(ctx, "another result")
	}
	return cost{took: time.Since(began)}, err
}

func (c *cluster) awaitOutputs(ctx context.Context, want string) error {
	return poll(ctx, func() (bool, error) {
		for rank := range c.machines {
			if text, err := c.read(fmt.Sprintf("results/train/latest/%d/result.txt", rank)); !strings.HasPrefix(text, want) {
				return false, err
			}
		}
		return true, nil
	})
}
