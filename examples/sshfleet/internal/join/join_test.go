package join

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

var key = provisioning.ExternalKey{Run: "r", Node: "w-0", Attempt: 2}

// direct calls a server without a network.
type direct struct{ http.Handler }

func (d direct) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	d.ServeHTTP(w, r)
	return w.Result(), nil
}

func newAgent(s *Server, name provisioning.SwactorID) *Agent {
	return &Agent{Address: "controller", Key: key, Swactor: name, Token: []byte("token"), http: http.Client{Transport: direct{s}}}
}

// log has the reports of a server about key.
type log struct {
	joins  []provisioning.SwactorID
	losses []string
}

func (l *log) expect(s *Server, earlier provisioning.SwactorID) {
	s.Expect(sshboot.Expectation{Key: key, Token: []byte("token"), Swactor: earlier,
		Joined: func(id provisioning.SwactorID) { l.joins = append(l.joins, id) },
		Lost:   func(reason string) { l.losses = append(l.losses, reason) }})
}

// play runs a test in virtual time with a server that expects key.
func play(t *testing.T, test func(t *testing.T, s *Server, l *log)) {
	synctest.Test(t, func(t *testing.T) {
		s, l := newServer(Config{}), new(log)
		l.expect(s, "")
		test(t, s, l)
	})
}

// beatFor sends heartbeats for a time.
func beatFor(t *testing.T, a *Agent, d time.Duration) {
	t.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); {
		next, err := a.Beat(t.Context())
		require.NoError(t, err)
		time.Sleep(next)
	}
}

func TestSilenceIsASuspicion(t *testing.T) {
	play(t, func(t *testing.T, s *Server, _ *log) {
		reports := make(chan string, 10)
		s.Expect(sshboot.Expectation{Key: key, Token: []byte("token"), Swactor: "a",
			Suspected: func(reason string) { reports <- reason }, Alive: func() { reports <- "alive" }})
		a := newAgent(s, "a")
		beatFor(t, a, time.Minute)
		require.Equal(t, "alive", <-reports, "an earlier server may have suspected it")
		require.Equal(t, "no heartbeat of a for 5s", <-reports)
		require.Equal(t, "no heartbeat of a for 5m5s", <-reports)
		beatFor(t, a, time.Hour)
		require.Equal(t, "alive", <-reports)
		require.Empty(t, reports)
	})
}

// Without Suspected, a node is lost after Silence without a heartbeat. This is reported once.
func TestSilenceIsALoss(t *testing.T) {
	play(t, func(t *testing.T, s *Server, l *log) {
		a := newAgent(s, "a")
		beatFor(t, a, time.Hour)
		require.Equal(t, []provisioning.SwactorID{"a"}, l.joins)
		time.Sleep(4*time.Second - 1)
		require.Empty(t, l.losses)
		time.Sleep(time.Hour)
		require.Equal(t, []string{"no heartbeat of a for 5s"}, l.losses)
		_, err := a.Beat(t.Context())
		require.ErrorIs(t, err, ErrRefused, "too late")
	})
}

// Nothing is reported about a forgotten attempt, and its agent is refused.
func TestForget(t *testing.T) {
	play(t, func(t *testing.T, s *Server, l *log) {
		a := newAgent(s, "a")
		beatFor(t, a, time.Second)
		s.Forget(key)
		_, err := a.Beat(t.Context())
		require.ErrorIs(t, err, ErrRefused)
		time.Sleep(time.Hour)
		require.Empty(t, l.losses)
	})
}

func TestExpectAgainReportsTheJoinAgain(t *testing.T) {
	play(t, func(t *testing.T, s *Server, l *log) {
		beatFor(t, newAgent(s, "a"), time.Second)
		l.expect(s, "")
		require.Equal(t, []provisioning.SwactorID{"a", "a"}, l.joins)
	})
}

// The agent of an earlier server may come back, but no other. Its silence is counted
// from the call of Expect.
func TestAgentOfAnEarlierServer(t *testing.T) {
	play(t, func(t *testing.T, s *Server, l *log) {
		l.expect(s, "a")
		_, err := newAgent(s, "b").Beat(t.Context())
		require.ErrorIs(t, err, ErrRefused)
		time.Sleep(5*time.Second - 1)
		beatFor(t, newAgent(s, "a"), time.Minute)
		require.Empty(t, l.losses)
		time.Sleep(time.Minute)
		require.Len(t, l.losses, 1)
	})
}

func TestWhoIsRefused(t *testing.T) {
	for name, change := range map[string]func(*Agent){
		"wrong token":     func(a *Agent) { a.Token = []byte("tokem") },
		"no token":        func(a *Agent) { a.Token = nil },
		"no name":         func(a *Agent) { a.Swactor = "" },
		"another name":    func(a *Agent) { a.Swactor = "b" },
		"another slot":    func(a *Agent) { a.Key.Node = "w-1" },
		"another run":     func(a *Agent) { a.Key.Run = "q" },
		"earlier attempt": func(a *Agent) { a.Key.Attempt-- },
		"later attempt":   func(a *Agent) { a.Key.Attempt++ },
	} {
		t.Run(name, func(t *testing.T) {
			play(t, func(t *testing.T, s *Server, l *log) {
				beatFor(t, newAgent(s, "a"), time.Second)
				a := newAgent(s, "a")
				change(a)
				_, err := a.Beat(t.Context())
				require.ErrorIs(t, err, ErrRefused)
				require.Len(t, l.joins, 1)
			})
		})
	}
}

// A recorded heartbeat does not keep a dead node alive.
func TestReplay(t *testing.T) {
	play(t, func(t *testing.T, s *Server, l *log) {
		a := newAgent(s, "a")
		beatFor(t, a, time.Second)
		b := beat{key, "a", a.nonce}
		proof, err := b.proof(a.Token)
		require.NoError(t, err)
		status, _, _ := s.admit(request{b, proof})
		require.Equal(t, http.StatusOK, status)
		status, _, _ = s.admit(request{b, proof})
		require.Equal(t, http.StatusUnauthorized, status)
		b.Nonce = s.members[key].nonce
		status, _, _ = s.admit(request{b, proof})
		require.Equal(t, http.StatusForbidden, status, "the proof is that of another nonce")
	})
}

func TestListen(t *testing.T) {
	s, err := Listen("127.0.0.1:0", Config{Silence: 10 * time.Millisecond})
	require.NoError(t, err)
	var l log
	l.expect(s, "")
	a := newAgent(s, "a")
	a.Address, a.http.Transport = s.Addr(), nil
	next, err := a.Beat(t.Context())
	require.NoError(t, err)
	require.Equal(t, time.Second, next)
	require.NoError(t, s.Close())
	require.NoError(t, s.Close())
	_, err = a.Beat(t.Context())
	require.Error(t, err)
	require.NotErrorIs(t, err, ErrRefused)
}
