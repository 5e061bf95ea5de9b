package sshboot

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/remote"
)

// Session returns the bootstrap session of an attempt. Each attempt has exactly
// one (B1, B8).
func Session(key provisioning.ExternalKey) provisioning.BootstrapSessionID {
	return provisioning.BootstrapSessionID(key.TokenFor("bootstrap"))
}

// Line is one line that an agent printed. The lines of each stream are numbered
// from 1. A new connection reads them again from the first.
type Line struct {
	Key    provisioning.ExternalKey
	Stderr bool
	Number uint64
	Text   string
}

// session starts the agent of an attempt and follows its output.
type session struct {
	backend *Backend
	node    *node
	machine Machine
	attempt Attempt
	token   []byte // join token
	sink    provisioning.BootstrapSink

	lookup   provisioning.LookupEndpointRequest // as of openedAt
	openedAt time.Time

	conn    *remote.Conn
	release func() // may be called again
	started bool   // the agent is known to be started, and conn has not changed since

	cancel context.CancelFunc
	done   chan struct{}
	lines  [2]atomic.Uint64 // stdout, stderr
	last   atomic.Value     // the last line of stderr
}

func (s *session) id() provisioning.BootstrapSessionID { return Session(s.attempt.Key) }

func (s *session) stage(stage provisioning.BootstrapStage) {
	s.sink.Progress(s.id(), stage, s.lines[0].Load(), s.lines[1].Load())
}

func (s *session) connect(ctx context.Context) error {
	s.started = false
	s.stage(provisioning.BootstrapStageSSHConnecting)
	conn, release, err := s.machine.Connect(ctx)
	if err != nil {
		return err
	}
	s.conn, s.release = conn, sync.OnceFunc(release)
	s.stage(provisioning.BootstrapStageSSHReady)
	return nil
}

// gone returns a LeaseLost if the provider confirms the loss of the machine. A new machine
// may still be missing in its answers (B3).
func (s *session) gone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, remote.DefaultConnectTimeout)
	defer cancel()
	req := s.lookup
	req.Now = req.Now.Add(time.Since(s.openedAt))
	return s.backend.gone(ctx, req)
}

// follow starts to follow the agent of an open session.
func (s *session) follow() {
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel, s.done = cancel, make(chan struct{})
	go s.report(ctx)
}

// close stops following and waits for it. Nothing is reported afterwards, and
// the agent keeps running. It does nothing if s is nil.
func (s *session) close() {
	if s != nil {
		s.cancel()
		<-s.done
	}
}

// over reports whether the session has ended.
func (s *session) over() bool {
	select {
	case <-s.done:
		return true
	default:
		return false
	}
}

// report reports line numbers until the session is closed or the bootstrap fails.
func (s *session) report(ctx context.Context) {
	defer close(s.done)
	defer s.cancel()
	changed := make(chan struct{}, 1)
	ended := make(chan string, 1)
	go func() { ended <- s.persist(ctx, changed) }()
	// Report at most once per period, and only changes.
	ticker := time.NewTicker(s.backend.config.Progress)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			select {
			case <-changed:
				s.stage(provisioning.BootstrapStageWaitingForSwactorJoin)
			default:
			}
		case reason := <-ended:
			if ctx.Err() == nil {
				if s.started {
					s.stage(provisioning.BootstrapStageWaitingForSwactorJoin)
				}
				s.sink.Failed(s.id(), reason)
			}
			return
		}
	}
}

// persist completes the start and reads the output of the agent. The agent outlives a
// connection, so persist connects again until the session is closed. It returns why the
// bootstrap has failed.
func (s *session) persist(ctx context.Context, changed chan<- struct{}) string {
	defer func() { s.release() }()
	for ctx.Err() == nil {
		var err error
		if !s.started {
			err = s.start(ctx)
		}
		if err == nil {
			if reason := s.read(ctx, changed); reason != "" {
				return reason
			}
		}
		if !final(err) {
			err = s.reconnect(ctx)
		}
		if errors.Is(err, provisioning.ErrLeaseLost) {
			s.backend.lose(s.node, err.Error())
		}
		if err != nil {
			return fmt.Sprintf("%v: %v", provisioning.BootstrapStageStartFailed, err)
		}
	}
	return ""
}

// reconnect replaces the connection. The error is a LeaseLost, or that of ctx.
func (s *session) reconnect(ctx context.Context) error {
	const step, longest = 250 * time.Millisecond, 5 * time.Second
	s.release()
	for try := 1; sleep(ctx, min(time.Duration(try)*step, longest)); try++ {
		if s.connect(ctx) == nil {
			return nil
		}
		if try&(try-1) == 0 { // at powers of two, because a cut hits all machines at once
			if err := s.gone(ctx); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

// read reads the output of the agent and returns the reason of its end, or "" if the
// connection was cut.
func (s *session) read(ctx context.Context, changed chan<- struct{}) string {
	s.lines[0].Store(0)
	s.lines[1].Store(0)
	line := func(i int) func(string) {
		return func(text string) {
			if ctx.Err() != nil {
				return
			}
			n := s.lines[i].Add(1)
			if i == 1 {
				s.last.Store(text)
			}
			if s.backend.config.OnLine != nil {
				s.backend.config.OnLine(Line{Key: s.attempt.Key, Stderr: i == 1, Number: n, Text: text})
			}
			if id, found := s.backend.config.Joined(text); found && i == 0 && s.backend.config.Swarm == nil {
				s.backend.join(s.node, id)
			}
			select {
			case changed <- struct{}{}:
			default:
			}
		}
	}
	err := s.conn.Poll(ctx, s.script("follow", variables{"sources": s.sources()}), s.backend.config.Progress, line(0), line(1))
	exit, exited := errors.AsType[*remote.ExitError](err)
	if !exited || !final(failed(err)) {
		return ""
	}
	if exit.Status != exitEnded {
		return fmt.Sprintf("%v: the agent has vanished", provisioning.BootstrapStageStartFailed)
	}
	status, err := s.conn.Script(ctx, s.script("status", nil), nil)
	if err != nil {
		return ""
	}
	stage := provisioning.BootstrapStageStartFailed
	if status == strconv.Itoa(ExitRefused) {
		stage = provisioning.BootstrapStageSwactorJoinFailed
	}
	last, _ := s.last.Load().(string)
	return strings.TrimSuffix(fmt.Sprintf("%v: the agent ended with status %s: %s", stage, status, last), ": ")
}
