//go:build linux

// This file sets a run up, and measures its phases.

package main

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http/httptest"
	"os"
	"path/filepath"
	"time"
)

// usage is what has happened in a phase.
type usage struct {
	wall, cpu                   time.Duration
	hostIdle                    time.Duration // of all cores; reports that are lost while there is none say little about the service
	written                     int64         // bytes, to the disk
	residentKB, peakKB          int64         // at its end
	answered, refused, timedOut int64         // requests to the port of the machines
}

// result has the figures of a run.
type result struct {
	kind   kind
	size   int
	phases map[phase]usage

	needed, created, left int    // machines
	excused               int    // creates that a fault may cost
	lateReports           int64  // during a deploy and its downloads
	queueRequests         [2]int // of a survey, for each of queueLengths
}

func (r result) String() string { return fmt.Sprint(r.size, " ", r.kind) }

// run is one service with its fleet.
type run struct {
	settings
	result
	service *service
	cloud   *cloud
	fleet   *fleet
	forge   *forge // nil for a fixed group

	head   string // of the file, without the groups
	page   string // its address
	secret string // for the page, Gitea and the webhook
}

func measure(ctx context.Context, s settings, kind kind, size int) (result, error) {
	r := &run{settings: s, result: result{kind: kind, size: size, phases: map[phase]usage{}}, secret: rand.Text()}
	if s.fault != "" {
		r.excused = 1
	}
	// /tmp is often in memory, where the kernel counts no writes.
	dir, err := os.MkdirTemp(cmp.Or(s.dir, "/var/tmp"), fmt.Sprint("fleet-", size, "-", kind, "-"))
	if err != nil {
		return r.result, err
	}
	if s.dir == "" {
		defer os.RemoveAll(dir)
	}
	r.service = &service{binary: s.binary, dir: dir}
	err = r.play(ctx)
	return r.result, err
}

func (r *run) play(ctx context.Context) error {
	home, homeErr := freeAddress(4)
	page, pageErr := freeAddress(5)
	program, err := os.Executable()
	if err := errors.Join(homeErr, pageErr, err); err != nil {
		return err
	}
	ctx, switchOff := context.WithCancel(ctx)
	defer switchOff()
	r.page, r.fleet = page, &fleet{home: home, interval: r.interval, bootTime: r.bootTime}
	r.cloud = &cloud{fleet: r.fleet, createTime: r.createTime, fault: r.fault, machines: map[string]*machine{}}
	provider := httptest.NewServer(r.cloud.handler(ctx))
	defer provider.Close()
	r.head = fmt.Sprintf(`run: bench
home: {url: "https://%s", interval: %v}
page: {listen: %q, passwordFile: secret}
providers: {free: {command: {program: [%q, provider, %q], shell: true}}}
`, home, r.interval, page, program, provider.URL)
	group := fmt.Sprintf("work: {command: [work], count: %d}", r.size)
	r.fleet.hasProgram = r.kind != booted
	switch r.kind {
	case checked:
		group = fmt.Sprintf("work: {command: [work], healthCommand: [check], count: %d}", r.size)
	case booted:
		group = fmt.Sprintf("work: {command: [work], inPlace: false, count: %d}", r.size)
	case shipped:
		group = fmt.Sprintf("work: {command: [work], files: app, count: %d}", r.size)
		if err := r.writeProgram(1 << 10); err != nil {
			return err
		}
	case jobs, overload:
		r.forge = &forge{pageTime: r.pageTime, notify: func() { r.sendWebhook(ctx) }}
		r.fleet.forge = r.forge
		gitea := httptest.NewServer(r.forge.handler())
		defer gitea.Close()
		r.head += fmt.Sprintf("systems: {git: {gitea: {url: %q, scope: acme, tokenFile: secret, webhookSecretFile: secret}}}\n", gitea.URL)
		group = fmt.Sprintf("work: {jobs: {labels: [%s], max: %d}}", ourLabel, 2*r.size+extraJobs) // a wrong create has room
	}
	if err := errors.Join(r.writeFile("secret", r.secret), r.writeGroups(group)); err != nil {
		return err
	}
	if err := r.service.start(); err != nil {
		return err
	}
	defer r.service.kill()
	for _, step := range r.steps() {
		if err := r.measureStep(ctx, step); err != nil {
			return fmt.Errorf("%s: %w", step.phase, err)
		}
	}
	return nil
}

// freeAddress avoids 127.0.0.1, where an outgoing connection could take the port during a restart.
func freeAddress(host byte) (string, error) {
	l, err := net.Listen("tcp", fmt.Sprintf("127.0.%d.%d:0", os.Getpid()%256, host))
	if err != nil {
		return "", err
	}
	return l.Addr().String(), l.Close()
}

func (r *run) writeFile(name, text string) error {
	return os.WriteFile(filepath.Join(r.service.dir, name), []byte(text), 0o600)
}

func (r *run) writeGroups(groups string) error {
	return r.writeFile("provisiond.yaml", r.head+"groups: {"+groups+"}\n")
}

func (r *run) sendWebhook(ctx context.Context) {
	if !r.webhook {
		return
	}
	const event = `{"action": "queued"}`
	mac := hmac.New(sha256.New, []byte(r.secret))
	mac.Write([]byte(event))
	r.fleet.post(ctx, loopTimeout, "/webhook/git", fmt.Sprintf("X-Gitea-Event: workflow_job\r\nX-Gitea-Signature: %x\r\n", mac.Sum(nil)), event)
}

func (r *run) measureStep(ctx context.Context, s step) error {
	ctx, cancel := context.WithTimeout(ctx, r.patience)
	defer cancel()
	began, process := time.Now(), r.service.process
	before, err := r.usageSoFar()
	if err != nil {
		return err
	}
	if err := s.run(ctx); err != nil {
		return err
	}
	u, err := r.usageSoFar()
	if err != nil {
		return err
	}
	if r.service.process == process {
		u.cpu, u.written = u.cpu-before.cpu, u.written-before.written
	}
	u.answered, u.refused, u.timedOut = u.answered-before.answered, u.refused-before.refused, u.timedOut-before.timedOut
	u.wall, u.hostIdle = time.Since(began), u.hostIdle-before.hostIdle
	r.phases[s.phase], r.created, r.left = u, r.cloud.created(), r.cloud.billed()
	log.Printf("%v: %-8s wall=%.1fs cpu=%.3fs host-idle=%.1fs resident=%dMB peak=%dMB written=%dkB answered=%d refused=%d timed-out=%d needed=%d created=%d billed=%d",
		r.result, s.phase, u.wall.Seconds(), u.cpu.Seconds(), u.hostIdle.Seconds(), u.residentKB>>10, u.peakKB>>10, u.written>>10, u.answered, u.refused, u.timedOut, r.needed, r.created, r.left)
	if why := r.fleet.lastRefusal.Swap(nil); why != nil {
		log.Printf("%v: the last refusal: %s", r.result, *why)
	}
	return nil
}

func (r *run) usageSoFar() (usage, error) {
	u := usage{answered: r.fleet.answered.Load(), refused: r.fleet.refused.Load(), timedOut: r.fleet.timedOut.Load()}
	var errs [5]error
	u.cpu, errs[0] = r.service.cpu()
	u.written, errs[1] = r.service.proc("io", "write_bytes")
	u.residentKB, errs[2] = r.service.proc("status", "VmRSS")
	u.peakKB, errs[3] = r.service.proc("status", "VmHWM")
	u.hostIdle, errs[4] = hostIdle()
	return u, errors.Join(errs[:]...)
}

// hostIdle returns for how long the cores have been idle since the boot, in all.
func hostIdle() (time.Duration, error) {
	text, err := os.ReadFile("/proc/uptime")
	if err != nil {
		return 0, err
	}
	var uptime, idle float64
	_, err = fmt.Sscan(string(text), &uptime, &idle)
	return time.Duration(idle * float64(time.Second)), err
}
