package pgstore

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/condition"
	"github.com/swactor/provisioning/members"
)

// createTime is how long after its request a network appears, even if its caller has been killed meanwhile.
const createTime = 500 * time.Millisecond

// The service has a manager with hooks here, which keeps one cluster, and creates and deletes others all the time.
func TestTakeoversOfAManagerWithHooks(t *testing.T) {
	t.Parallel()
	d := deploy(t, "manager", shortOr(4*time.Second, DefaultLease), func(_ *server, port string) string { return port })
	for range shortOr(1, 4) {
		d.replace(syscall.SIGKILL)
		d.suspend()
		d.cutOff()
	}
	d.stop()

	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	config := Config{Pool: poolAt(t, d.front), Name: "fleet", Lease: time.Minute}
	require.NoError(t, manage(ctx, config, d.lease, sendTo(d.url), func(ctx context.Context, m *clusters.Manager) {
		d.mu.Lock()
		d.isEnding = true
		d.mu.Unlock()
		for len(m.Names()) > 0 && pause(ctx, 100*time.Millisecond) {
			for _, name := range m.Names() {
				logUnless(m.Delete(ctx, name), clusters.ErrNotFound)
			}
		}
	}))
	require.NoError(t, ctx.Err(), "the deletions have not ended")
	d.checkBooks()
	d.mu.Lock()
	defer d.mu.Unlock()
	t.Logf("%d clusters", len(d.estates))
	for run, e := range d.estates {
		require.Empty(t, e.createdAt, "the network of %s is leaked", run)
	}
}

// estate is what the provider knows about the hooks of one run.
type estate struct {
	createdAt []time.Time // when each create of its network takes effect, unless Finalize has come since
	data      string      // that its machines have got
	isSteady  bool
	drained   map[provisioning.ExternalKey]bool
}

func isPast(t time.Time) bool { return time.Since(t) >= 0 }

func (e *estate) hasNetwork() bool { return slices.ContainsFunc(e.createdAt, isPast) }

// recordForHooks keeps the books of a manager. The caller holds the lock.
func (p *provider) recordForHooks(c call) {
	if c.Key.Run == "" {
		return
	}
	e := p.estates[c.Key.Run]
	if e == nil {
		e = &estate{drained: map[provisioning.ExternalKey]bool{}}
		p.estates[c.Key.Run] = e
	}
	faultIf := func(is bool, what string) {
		if is {
			p.faults = append(p.faults, fmt.Sprintf("%s of %v: %s", c.Kind, c.Key, what))
		}
	}
	switch c.Kind {
	case "ensure":
		p.calls[c.PID]++
		faultIf(e.data != "" && c.Data != e.data, "its machines have other data")
		if !e.hasNetwork() {
			e.createdAt = append(e.createdAt, time.Now().Add(createTime))
		}
	case "finalize":
		p.calls[c.PID]++
		e.createdAt = slices.DeleteFunc(e.createdAt, isPast)
		faultIf(e.isSteady && !p.isEnding, "the cluster was never deleted")
		for key, alive := range p.live {
			faultIf(alive && key.Run == c.Key.Run, "a machine is left")
		}
	case "drain":
		p.calls[c.PID]++
		e.drained[c.Key] = true
	case "create":
		faultIf(!e.hasNetwork(), "there is no network")
		faultIf(c.Data == "" || e.data != "" && c.Data != e.data, "its data is missing, or not that of the other machines")
		e.data, e.isSteady = c.Data, isSteady(c.Key)
	case "destroy":
		wasReady := !strings.HasPrefix(string(c.Key.Node), "brief")
		faultIf(wasReady && !e.drained[c.Key], "Drain has not agreed")
		faultIf(e.isSteady && !p.isEnding, "it is healthy")
	}
}

// runManager is runService for a manager.
func runManager(database, provider, lease string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := Config{Name: "fleet", OnError: func(err error) { log.Print(err) }}
	if config.Lease, err = time.ParseDuration(lease); err != nil {
		return err
	}
	if config.Pool, err = pgxpool.New(ctx, database); err != nil {
		return err
	}
	send := sendTo(provider)
	for ctx.Err() == nil {
		logUnless(manage(ctx, config, config.Lease, send, func(ctx context.Context, m *clusters.Manager) {
			logUnless(send(ctx, call{Kind: "lead"}), nil)
			logUnless(m.Apply(ctx, "steady", specOf("steady", steadyNodes)), nil)
			for pause(ctx, 100*time.Millisecond) {
				churn(ctx, m)
			}
		}), context.Canceled)
	}
	return nil
}

// churn creates the clusters that are missing, and deletes those that are ready. It deletes one of them during its first Ensure.
func churn(ctx context.Context, m *clusters.Manager) {
	for i, group := range []provisioning.NodeGroupID{"brief", "churn", "churn", "churn", "churn", "churn"} {
		name := fmt.Sprint(group, i)
		switch c, err := m.Get(name); {
		case errors.Is(err, clusters.ErrNotFound):
			logUnless(m.Apply(ctx, name, specOf(group, 3)), nil)
		case !c.Deleting && (group == "brief" || c.Condition.State == condition.Ready):
			logUnless(m.Delete(ctx, name), nil)
		}
	}
}

func specOf(group provisioning.NodeGroupID, count int) clusters.Spec {
	return clusters.Spec{Groups: clusters.Groups{group: {Machines: provisioning.NodeGroupSpec{Count: count}}}}
}

func logUnless(err, expected error) {
	if err != nil && !errors.Is(err, expected) {
		log.Print(err)
	}
}

// manage waits for the store, and runs a manager until serve returns or the lease ends.
func manage(ctx context.Context, config Config, overlap time.Duration, send func(context.Context, call) error, serve func(context.Context, *clusters.Manager)) (err error) {
	store, err := OpenWait(ctx, config)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()
	ofRun := func(c clusters.Cluster) provisioning.ExternalKey { return provisioning.ExternalKey{Run: c.RunID} }
	m, err := clusters.Open(ctx, clusters.Config{Store: store, Logger: slog.New(slog.DiscardHandler),
		Backend: backend{func(ctx context.Context, c call) error {
			_, data, _ := clusters.FromContext(ctx)
			c.Data = string(data)
			return send(ctx, c)
		}},
		Configure: func(_ string, c *provisioning.ControllerConfig) { c.Overlap, c.SettleTime = overlap, 2*createTime },
		Ensure: func(ctx context.Context, _ string, c clusters.Cluster) ([]byte, error) {
			if err := send(ctx, call{Kind: "ensure", Key: ofRun(c), Data: string(c.Spec.Data)}); err != nil || len(c.Spec.Data) > 0 {
				return nil, err
			}
			pause(ctx, 2*createTime)
			return []byte(rand.Text()), ctx.Err()
		},
		Finalize: func(ctx context.Context, _ string, c clusters.Cluster) error {
			return send(ctx, call{Kind: "finalize", Key: ofRun(c)})
		},
		Drain: func(ctx context.Context, _ string, _ clusters.Cluster, m members.Member) error {
			return send(ctx, call{Kind: "drain", Key: m.Key})
		},
	})
	if err != nil {
		return err
	}
	term, stop := context.WithCancel(ctx)
	served := make(chan struct{})
	go func() {
		defer close(served)
		defer stop()
		serve(term, m)
	}()
	err = m.Run(term)
	stop()
	<-served
	return err
}
