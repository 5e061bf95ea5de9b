package phonehome

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
)

type renting struct{ addressless }

func (renting) CreateLease(context.Context, p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	return p.CreateLeaseResult{}, nil
}

// booting returns a backend that has rented the machine of key, and has told it to run.
func booting(t *testing.T, logs bool) *followed {
	config := config
	config.BootLogs = logs
	b, err := New(renting{}, config)
	require.NoError(t, err)
	f := &followed{Backend: b}
	_, err = b.CreateLease(t.Context(), p.CreateLeaseRequest{Key: key})
	require.NoError(t, err)
	require.Equal(t, "wait", f.report("starting"))
	_, err = b.StartBootstrap(t.Context(), p.StartBootstrapRequest{Key: key, Sink: p.BootstrapSink{Deliver: func(o p.Observation) { f.told = append(f.told, o.Kind) }}})
	require.NoError(t, err)
	f.told = nil
	return f
}

func sendLog(h http.Handler, key p.ExternalKey, text string) int {
	r := request(config.Credential(key), text)
	r.Header.Set("Content-Type", logType)
	code, _ := send(h, r)
	return code
}

func TestTheLogArrivesBeforeTheEndAndOutlastsTheMachine(t *testing.T) {
	f := booting(t, true)
	require.Equal(t, "log", f.report("ended&status=1&log=90"))
	require.Empty(t, f.told, "the machine would be destroyed now")
	require.Equal(t, http.StatusRequestEntityTooLarge, sendLog(f, key, strings.Repeat("x", maxBody+1)))
	require.Equal(t, http.StatusOK, sendLog(f, key, "curl -H "+config.Credential(key)))
	require.Equal(t, "run", f.report("ended&status=1&log=90"))
	require.NotEmpty(t, f.told)
	require.Equal(t, "run", f.report("ended&status=1&log=90"), "the log has not changed")
	require.NoError(t, f.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: key}))
	require.Equal(t, "curl -H "+key.Token()+".[$credential]", f.BootLog(key))

	for i := range maxOldLogs {
		require.NotEmpty(t, f.BootLog(key))
		next := p.ExternalKey{Run: "r", Node: "w-1", Attempt: p.NodeAttemptID(10 + i)}
		_, err := f.CreateLease(t.Context(), p.CreateLeaseRequest{Key: next})
		require.NoError(t, err)
		send(f, request(config.Credential(next), "agent=a&state=ended&log=1"))
		sendLog(f, next, fmt.Sprint(i))
		require.NoError(t, f.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: next}))
		require.Equal(t, fmt.Sprint(i), f.BootLog(next))
	}
	require.Empty(t, f.BootLog(key))
}

func TestALogThatNeverArrivesHoldsNothingUp(t *testing.T) {
	f := booting(t, true)
	require.Equal(t, "log", f.report("ended&log=90"))
	require.Equal(t, "run", f.report("ended&log=120"))
	require.NotEmpty(t, f.told)
}

func TestWhoSendsNoLog(t *testing.T) {
	logging := config
	logging.BootLogs = true
	for name, c := range map[string]struct {
		*followed
		report string
	}{
		"it is off":                         {booting(t, false), "ended&log=90"},
		"the script of an earlier release":  {booting(t, true), "ended"},
		"the machine of an earlier process": {follow(t, logging), "ended&log=90"},
		"the agent is ready":                {booting(t, true), "ready&log=90"},
	} {
		require.Equal(t, "run", c.followed.report(c.report), name)
		sendLog(c, key, "unasked")
		require.Empty(t, c.BootLog(key), name)
	}
}

func TestTheLogOfAGoodBootIsDropped(t *testing.T) {
	f := booting(t, true)
	require.Equal(t, "log", f.report("starting&log=7"))
	sendLog(f, key, "waiting")
	require.Equal(t, "waiting", f.BootLog(key))
	require.Equal(t, "run", f.report("ready&log=20"))
	require.Equal(t, "run", f.report("ended&status=1&log=90"))
	require.Empty(t, f.BootLog(key))
}

func TestBackendsShareAURL(t *testing.T) {
	foreign := config
	foreign.Secret = []byte(strings.Repeat("f", 32))
	stranger, unaware, owner := follow(t, foreign), follow(t, config), follow(t, config)
	require.NoError(t, unaware.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: key}))
	for want, all := range map[string][]Backends{
		"run":              {{stranger.Backend, unaware.Backend, owner.Backend}, {owner.Backend, unaware.Backend}},
		"wait":             {{stranger.Backend, unaware.Backend}},
		"wrong credential": {{stranger.Backend}, nil},
	} {
		for _, backends := range all {
			_, answer := send(backends, request(config.Credential(key), "agent=a&state=ready"))
			require.Equal(t, want, answer)
			got, ok := backends.Authenticate(request(config.Credential(key), ""))
			require.Equal(t, want == "run", ok && got == key)
		}
	}
}

func TestSilenceAfterAChangedSecretNamesTheCredential(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		changed := config
		changed.Secret = []byte(strings.Repeat("n", 32))
		f := follow(t, changed)
		check := func() error { time.Sleep(time.Minute); return f.CheckNode(t.Context(), p.CheckNodeRequest{Key: key}) }
		f.report("ready")
		f.report("ready")
		require.ErrorContains(t, check(), "with a wrong credential: 2")
		send(f, request(changed.Credential(key), "agent=a&state=ready"))
		require.Equal(t, errSilent, check())

		var reasons []string
		b, err := New(addressless{}, changed)
		require.NoError(t, err)
		_, err = b.update(t.Context(), key, func(n *node) {
			n.reportTo(p.BootstrapSink{Deliver: func(o p.Observation) { reasons = append(reasons, o.Reason) }}, unheard)
		})
		require.NoError(t, err)
		for range 3 {
			send(b, request(config.Credential(key), "script=1"))
		}
		require.Len(t, reasons, 2, "F3: only the first refusal is a change")
		require.Contains(t, reasons[1], "wrong credential")
	})
}
