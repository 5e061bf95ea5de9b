//go:build linux

// This file runs the binary, and reads from the kernel what it has used.

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
	"unsafe"
)

// service is provisiond with its directory.
type service struct {
	binary, dir string
	process     *os.Process
	exited      chan struct{}
}

func (s *service) start() error {
	output, err := os.OpenFile(filepath.Join(s.dir, "log"), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer output.Close()
	cmd := exec.Command(s.binary, "run")
	cmd.Dir, cmd.Stderr = s.dir, output
	cmd.Env = append(cmd.Environ(), "GOGC=100") // the default, whatever the developer has set
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return err
	}
	s.process, s.exited = cmd.Process, make(chan struct{})
	go func() {
		_ = cmd.Wait() // it was killed, or its log has the reason
		close(s.exited)
	}()
	return nil
}

func (s *service) kill() {
	_ = s.process.Kill() // it may have exited
	<-s.exited
}

// command runs a command such as status.
func (s *service) command(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, s.binary, args...)
	cmd.Dir = s.dir
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %.500s", args[0], err, output)
	}
	return nil
}

// await returns once a condition holds. It fails if the service exits.
func (s *service) await(ctx context.Context, holds func() bool) error {
	for !holds() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-s.exited:
			text, err := os.ReadFile(filepath.Join(s.dir, "log"))
			return errors.Join(fmt.Errorf("the service has exited: %s", text[max(0, len(text)-1000):]), err)
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}

// throttle limits the service to a share of one core until ctx ends. Like the CPU quota of a container, it stops the
// process whenever that has used its share.
func (s *service) throttle(ctx context.Context, share float64) error {
	began := time.Now()
	before, err := s.cpu()
	for err == nil && sleep(ctx, 5*time.Millisecond) {
		stopErr := s.process.Signal(syscall.SIGSTOP)
		used, cpuErr := s.cpu()
		sleep(ctx, time.Duration(float64(used-before)/share)-time.Since(began))
		err = errors.Join(stopErr, cpuErr, s.process.Signal(syscall.SIGCONT))
	}
	return err
}

// cpu reads the CPU clock of the process, which is finer than the ticks in /proc. It leaves out the provider's program.
func (s *service) cpu() (time.Duration, error) {
	clock := ^s.process.Pid<<3 | 2 // as clock_getcpuclockid(3) returns it
	var t syscall.Timespec
	if _, _, errno := syscall.Syscall(syscall.SYS_CLOCK_GETTIME, uintptr(clock), uintptr(unsafe.Pointer(&t)), 0); errno != 0 {
		return 0, fmt.Errorf("cannot read the CPU time of the service: %w", errno)
	}
	return time.Duration(t.Nano()), nil
}

// resetPeak lets the peak of the resident memory begin anew.
func (s *service) resetPeak() error {
	return os.WriteFile(fmt.Sprint("/proc/", s.process.Pid, "/clear_refs"), []byte("5"), 0)
}

// proc returns the number after a key in one of the service's files in /proc.
func (s *service) proc(file, key string) (number int64, err error) {
	text, err := os.ReadFile(fmt.Sprint("/proc/", s.process.Pid, "/", file))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(text), "\n"+key+":")
	if _, err := fmt.Sscan(rest, &number); err != nil {
		return 0, fmt.Errorf("cannot read %s of the service: %w", key, err)
	}
	return number, nil
}
