// Package join lets agents join the swarm. An agent sends heartbeats to the
// controller over HTTP, and the first one is its join.
//
// Each heartbeat proves that the agent knows the join token. The proof is an HMAC of
// the name of the agent and of a nonce, which the controller chooses for the next
// heartbeat. So the token itself is never sent, and a proof cannot be used again.
// Nothing is encrypted. Use TLS if agents are on other computers.
package join

import (
	"bytes"
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

const (
	// maxRequest is the maximum size of a heartbeat, in bytes.
	maxRequest = 8 << 10
	// timeout bounds a heartbeat.
	timeout = 5 * time.Second
	// repeatAfter is the time between reports of a silence. In an outage, a suspicion
	// lapses unless it is repeated.
	repeatAfter = 5 * time.Minute
)

// beat is a heartbeat. Its proof is sent beside it.
type beat struct {
	Key     provisioning.ExternalKey
	Swactor provisioning.SwactorID
	Nonce   string
}

type request struct {
	Beat  beat
	Proof []byte
}

type answer struct {
	Nonce string        // of the next heartbeat
	Every time.Duration // the interval between heartbeats
}

func (b beat) proof(token []byte) ([]byte, error) {
	text, err := json.Marshal(b)
	h := hmac.New(sha256.New, token)
	h.Write(text)
	return h.Sum(nil), err
}

// ErrRefused: the controller does not expect this agent, or the token is wrong.
var ErrRefused = errors.New("fleet: refused by the controller")

// Agent sends heartbeats.
type Agent struct {
	Address string // of the controller
	Key     provisioning.ExternalKey
	Swactor provisioning.SwactorID // name of the agent
	Token   []byte

	http  http.Client
	nonce string
}

// Beat sends a heartbeat and returns when the next one is due.
func (a *Agent) Beat(ctx context.Context) (next time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for range 2 { // the first answer of a controller may only contain a nonce
		b := beat{a.Key, a.Swactor, a.nonce}
		proof, err := b.proof(a.Token)
		if err != nil {
			return 0, err
		}
		body, err := json.Marshal(request{b, proof})
		if err != nil {
			return 0, err
		}
		post, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+a.Address, bytes.NewReader(body))
		if err != nil {
			return 0, err
		}
		response, err := a.http.Do(post)
		if err != nil {
			return 0, err
		}
		var got answer
		err = json.NewDecoder(response.Body).Decode(&got)
		response.Body.Close()
		switch {
		case response.StatusCode == http.StatusForbidden:
			return 0, ErrRefused
		case err != nil:
			return 0, err
		}
		a.nonce = got.Nonce
		if response.StatusCode == http.StatusOK {
			return got.Every, nil
		}
	}
	return 0, errors.New("fleet: the controller refuses its own nonce")
}

// Config configures a [Server]. Zero fields mean the defaults.
type Config struct {
	// Heartbeat is the interval between heartbeats of an agent. Default 1 s. A
	// node is suspected after Silence without a heartbeat. Default 5 s.
	Heartbeat, Silence time.Duration
}

// Server is the join listener of the controller. It is a [sshboot.Swarm].
type Server struct {
	config   Config
	listener net.Listener
	http     *http.Server
	serving  sync.WaitGroup
	err      error // why serving has ended

	reporting sync.Mutex // keeps a suspicion from overtaking its withdrawal; taken before mu

	mu      sync.Mutex
	members map[provisioning.ExternalKey]*member
}

// member is an attempt whose agent is expected. Swactor is the agent that has joined.
type member struct {
	sshboot.Expectation
	nonce   string
	heardAt time.Time
	alarm   *time.Timer // running since the join
	lost    bool
	doubted bool // the controller may suspect it
}

// Listen starts a server at a TCP address.
func Listen(address string, config Config) (*Server, error) {
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	s := newServer(config)
	s.listener, s.http = listener, &http.Server{Handler: s, ReadTimeout: timeout}
	s.serving.Go(func() { s.err = s.http.Serve(listener) })
	return s, nil
}

func newServer(config Config) *Server {
	return &Server{members: make(map[provisioning.ExternalKey]*member),
		config: Config{cmp.Or(config.Heartbeat, time.Second), cmp.Or(config.Silence, 5*time.Second)}}
}

// Addr returns the address for agents.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Close stops the server. Agents keep running and try to join again.
func (s *Server) Close() error {
	s.mu.Lock()
	clear(s.members) // nothing is reported any more
	s.mu.Unlock()
	err := s.http.Close()
	s.serving.Wait()
	if !errors.Is(s.err, http.ErrServerClosed) {
		err = errors.Join(err, s.err)
	}
	return err
}

// Expect allows the agent of an attempt to join. If it has joined already, Expect
// calls Joined.
func (s *Server) Expect(e sshboot.Expectation) {
	s.mu.Lock()
	m := s.members[e.Key]
	if m == nil {
		m = &member{nonce: rand.Text()}
		s.members[e.Key] = m
	}
	joined := m.Swactor
	m.Expectation = e
	if joined != "" {
		m.Swactor = joined
	} else if e.Swactor != "" { // it has joined an earlier server
		m.doubted = true
		s.heard(m)
	}
	s.mu.Unlock()
	if joined != "" {
		e.Joined(joined)
	}
}

// Forget ends an attempt. Later events are not reported.
func (s *Server) Forget(key provisioning.ExternalKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, key)
}

// ServeHTTP answers a heartbeat. A refused agent does not learn the reason.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var q request
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxRequest)).Decode(&q); err != nil {
		http.Error(w, "invalid heartbeat", http.StatusBadRequest)
		return
	}
	s.reporting.Lock()
	status, nonce, report := s.admit(q)
	if report != nil {
		report()
	}
	s.reporting.Unlock()
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(answer{Nonce: nonce, Every: s.config.Heartbeat}) // fails only if the agent has gone
}

// admit records a heartbeat. report is set if it is the first one, or ends a silence.
func (s *Server) admit(q request) (status int, nonce string, report func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.members[q.Beat.Key]
	if m == nil || m.lost || q.Beat.Swactor == "" || m.Swactor != "" && m.Swactor != q.Beat.Swactor {
		return http.StatusForbidden, "", nil
	}
	if proof, err := q.Beat.proof(m.Token); err != nil || !hmac.Equal(proof, q.Proof) {
		return http.StatusForbidden, "", nil
	}
	if q.Beat.Nonce != m.nonce {
		return http.StatusUnauthorized, m.nonce, nil
	}
	m.nonce = rand.Text()
	if m.Swactor == "" {
		joined := m.Joined
		m.Swactor, report = q.Beat.Swactor, func() { joined(q.Beat.Swactor) }
	} else if m.doubted {
		m.doubted, report = false, m.Alive
	}
	s.heard(m)
	return http.StatusOK, m.nonce, report
}

// heard starts to wait for the next heartbeat. The caller holds mu.
func (s *Server) heard(m *member) {
	m.heardAt = time.Now()
	if m.alarm == nil {
		m.alarm = time.AfterFunc(s.config.Silence, func() { s.silent(m) })
	}
	m.alarm.Reset(s.config.Silence)
}

// silent is called by the alarm of a member. Silence is only a suspicion, because the agent
// may work on behind a network cut. It is a loss for an Expectation without Suspected.
func (s *Server) silent(m *member) {
	s.reporting.Lock()
	defer s.reporting.Unlock()
	s.mu.Lock()
	silence := time.Since(m.heardAt)
	if s.members[m.Key] != m || silence < s.config.Silence { // forgotten, or heard in the meantime
		s.mu.Unlock()
		return
	}
	report := m.Suspected
	if report == nil {
		m.lost, report = true, m.Lost
	} else {
		m.doubted = true
		m.alarm.Reset(repeatAfter)
	}
	s.mu.Unlock()
	report(fmt.Sprintf("no heartbeat of %s for %v", m.Swactor, silence.Round(time.Millisecond)))
}
