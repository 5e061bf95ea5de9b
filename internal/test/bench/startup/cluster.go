//go:build linux

// This file runs one example in a directory of its own.

package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	configFile = "provisiond.yaml"
	patience   = 10 * time.Minute
	// pollGap is the resolution of the figures. A shorter one would take CPU time from the machines.
	pollGap = 200 * time.Millisecond
	// reportInterval is that of package members.
	reportInterval = 5 * time.Second
)

// cluster is a service that runs an example.
type cluster struct {
	binary, dir string
	machines    int
	began       time.Time
	isTornDown  bool
}

// play measures a story once, and gives its machines back. It keeps the directory if anything has failed.
func play(ctx context.Context, binary string, s story, edits ...edit) (time.Duration, error) {
	dir, err := os.MkdirTemp("", "startup-")
	if err != nil {
		return 0, err
	}
	c := &cluster{binary: binary, dir: dir, machines: s.machines}
	took, err := c.run(ctx, s, edits)
	if err != nil {
		return 0, fmt.Errorf("%w; the logs are in %s", err, dir)
	}
	return took, os.RemoveAll(dir)
}

func (c *cluster) run(ctx context.Context, s story, edits []edit) (time.Duration, error) {
	if err := c.writeExample(ctx, s.example, edits); err != nil {
		return 0, err
	}
	output, err := os.Create(filepath.Join(c.dir, "log"))
	if err != nil {
		return 0, err
	}
	defer output.Close()
	service := exec.Command(c.binary, "run")
	service.Dir, service.Stderr = c.dir, output
	c.began = time.Now()
	if err := service.Start(); err != nil {
		return 0, err
	}
	measuring, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	took, err := s.measure(c, measuring)

	// The machines outlive the service, so they are given back even after an interrupt.
	ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), patience)
	defer cancel()
	var teardownErr error
	if !c.isTornDown {
		_, teardownErr = c.command(ending, "teardown", "-yes")
	}
	_ = service.Process.Kill() // it has exited unless the teardown has failed
	_ = service.Wait()
	return took, errors.Join(err, teardownErr)
}

// writeExample moves the example to a free port, and applies the edits.
func (c *cluster) writeExample(ctx context.Context, name string, edits []edit) error {
	if _, err := c.command(ctx, "init", name); err != nil {
		return err
	}
	text, err := c.read(configFile)
	if err != nil {
		return err
	}
	home := homeAddress.FindString(text)
	if home == "" {
		return fmt.Errorf("%s has no address on loopback", configFile)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	return errors.Join(l.Close(), c.apply(edit{configFile, home, "https://" + l.Addr().String()}), c.apply(edits...))
}

// homeAddress matches the URL that init has written. Its port differs between the examples.
var homeAddress = regexp.MustCompile(`https://127\.0\.0\.1:\d+`)

// edit replaces the first occurrence of a text in a file. In the new text, {dir} stands for the directory of the example.
type edit struct{ file, old, new string }

func (c *cluster) apply(edits ...edit) error {
	for _, e := range edits {
		text, err := c.read(e.file)
		if !strings.Contains(text, e.old) {
			return errors.Join(fmt.Errorf("%s lacks %q", e.file, e.old), err)
		}
		text = strings.Replace(text, e.old, strings.ReplaceAll(e.new, "{dir}", c.dir), 1)
		if err := os.WriteFile(filepath.Join(c.dir, e.file), []byte(text), 0o600); err != nil {
			return err
		}
	}
	return nil
}

func (c *cluster) command(ctx context.Context, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, c.binary, args...)
	cmd.Dir = c.dir
	output, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %.500s", args[0], err, output)
	}
	return string(output), nil
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}

// comeUp returns the time from the start of the service until "provisiond hosts" has all machines.
func (c *cluster) comeUp(ctx context.Context) (time.Duration, error) {
	for {
		hosts, err := c.command(ctx, "hosts") // it fails until the service listens
		if strings.Count(hosts, "\n") == c.machines {
			return time.Since(c.began), nil
		}
		if timeout := sleep(ctx, pollGap); timeout != nil {
			return 0, errors.Join(timeout, err)
		}
	}
}

// tearDown returns how long a teardown takes that begins at a random point between two reports.
func (c *cluster) tearDown(ctx context.Context) (time.Duration, error) {
	if _, err := c.comeUp(ctx); err != nil {
		return 0, err
	}
	if err := sleep(ctx, rand.N(2*reportInterval)); err != nil {
		return 0, err
	}
	began := time.Now()
	_, err := c.command(ctx, "teardown", "-yes")
	c.isTornDown = err == nil
	return time.Since(began), err
}

// recoverFromCrash kills the command of one rank, at a random point between two reports. It returns the time until each
// rank has a new command.
func (c *cluster) recoverFromCrash(ctx context.Context) (time.Duration, error) {
	if _, err := c.comeUp(ctx); err != nil {
		return 0, err
	}
	if err := sleep(ctx, reportInterval+rand.N(reportInterval)); err != nil {
		return 0, err
	}
	before := c.ranks()
	if len(before) != c.machines {
		return 0, fmt.Errorf("%d ranks run, and not %d", len(before), c.machines)
	}
	crashedAt := time.Now()
	if err := syscall.Kill(before[0], syscall.SIGKILL); err != nil {
		return 0, err
	}
	for {
		now := c.ranks()
		if len(now) == c.machines && !slices.ContainsFunc(now, func(pid int) bool { return slices.Contains(before, pid) }) {
			return time.Since(crashedAt), nil
		}
		if err := sleep(ctx, pollGap/4); err != nil {
			return 0, err
		}
	}
}

// ranks returns the IDs of the commands of the example gang that run in this directory.
func (c *cluster) ranks() (pids []int) {
	// The pattern is valid, and a process that ends meanwhile is no rank. So no error matters.
	processes, _ := filepath.Glob("/proc/[0-9]*")
	for _, process := range processes {
		if dir, _ := os.Readlink(process + "/cwd"); !strings.Contains(dir, "/"+filepath.Base(c.dir)+"/") {
			continue
		}
		if command, _ := os.ReadFile(process + "/cmdline"); string(command) == "sleep\x0086400\x00" {
			pid, _ := strconv.Atoi(filepath.Base(process))
			pids = append(pids, pid)
		}
	}
	return pids
}
