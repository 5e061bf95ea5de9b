// This file runs a gang against the market. Package members reads the ordinary clock, so the market
// follows the clock of a synctest bubble here.

package capacity

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/verify"
	"github.com/swactor/provisioning/members"
	"github.com/swactor/provisioning/service"
)

const (
	gangBoot    = 4 * time.Minute
	destroyTime = 30 * time.Second
	leastBilled = time.Minute
	sampleEvery = 10 * time.Second

	mostIdle = 0.12 // of the bill
)

// leastWork is the share of the time in which a gang has to work, by the name of a recorded trace.
var leastWork = map[string]float64{"v100-16": 0.77, "v100-4": 0.73, "v100x8-scarce": 0.39, "v100-nine-zones": 0.94}

// gangScore is what the market measures of a gang.
type gangScore struct {
	possible float64 // share of the time in which some pool has enough machines
	works    float64 // share of the time in which all machines have booted, and are in one pool
	idle     float64 // share of the bill for any other time
}

// gangCloud lets the goroutines of a controller share a product, and gives its calls a duration.
type gangCloud struct {
	*product
	mu    sync.Mutex // guards the product and its market
	began time.Time
}

// lock brings the market up to date, and returns with the lock.
func (b *gangCloud) lock() {
	b.mu.Lock()
	for now := time.Since(b.began); b.now < now; {
		b.advance(now)
	}
}

func (b *gangCloud) CreateLease(ctx context.Context, req p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	time.Sleep(callTime + time.Duration(req.Spec.Index)*time.Millisecond) // the slots get their machines in a fixed order
	b.lock()
	defer b.mu.Unlock()
	return b.product.CreateLease(ctx, req)
}

func (b *gangCloud) StartBootstrap(ctx context.Context, req p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	b.lock()
	defer b.mu.Unlock()
	return b.product.StartBootstrap(ctx, req)
}

// DestroyLease ends the work of a machine at once, but its bill only later.
func (b *gangCloud) DestroyLease(_ context.Context, req p.DestroyLeaseRequest) error {
	b.lock()
	defer b.mu.Unlock()
	x := b.leases[req.Key]
	if delete(b.leases, req.Key); !x.gone {
		age := b.now - (x.readyAt - b.boot)
		b.mu.Unlock()
		time.Sleep(max(destroyTime, leastBilled-age))
		b.lock()
		b.destroy(x)
	}
	return nil
}

// works reports whether one pool has the whole gang ready.
func (b *gangCloud) works() bool {
	ready := make([]int, len(b.pools))
	for _, x := range b.leases {
		if x.ready {
			ready[x.pool]++
		}
	}
	return slices.Max(ready) >= b.count
}

// silenceLog discards the warning that a gang logs each time it gives its machines back.
func silenceLog(t *testing.T) {
	before := slog.Default()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { slog.SetDefault(before) })
}

// runController runs a controller with the settings for production, until the test ends.
func runController(t *testing.T, config p.ControllerConfig) *p.Controller {
	config.OnEvent, config.Tick = func(p.Event) {}, time.Hour
	config.Store = p.NoStore
	c, err := p.NewController(service.Safe(config))
	require.NoError(t, err)
	ended := make(chan error)
	go func() { ended <- c.Run(t.Context()) }()
	t.Cleanup(func() {
		assert.NoError(t, <-ended)
		time.Sleep(2 * leastBilled) // for the calls that are under way
	})
	return c
}

// playGang runs a gang with the count of the trace. It has one alternative for each pool, and gets no notices.
func playGang(t *testing.T, tr *trace) (s gangScore) {
	silenceLog(t)
	synctest.Test(t, func(t *testing.T) {
		m := newMarket(tr, setting{boot: gangBoot, spotOnly: true})
		b := &gangCloud{product: &product{market: m, leases: make(map[p.ExternalKey]*machine)}, began: time.Now()}
		b.rent = func(req p.CreateLeaseRequest) (*machine, error) { return m.create(number(req.Spec.Shape.Zone)), nil }
		group := p.NodeGroupSpec{GroupID: "rank"}
		for pool := range m.pools {
			zone := strconv.Itoa(pool)
			group.Capacity.Alternatives = append(group.Capacity.Alternatives, p.Alternative{Name: "spot-" + zone, Shape: p.NodeShape{Zone: zone, Interruptible: true}})
		}
		keeper, err := members.New(members.Group{ID: "rank", Membership: members.Gang, Count: m.count})
		require.NoError(t, err)
		runController(t, keeper.Configure(p.ControllerConfig{Backend: b, Shape: p.ClusterShape{RunID: "sim", Groups: []p.NodeGroupSpec{group}}}))

		var samples, possible, working, billed float64
		for ; time.Since(b.began)+sampleEvery < m.length(); samples++ {
			time.Sleep(sampleEvery)
			synctest.Wait()
			b.lock()
			if slices.ContainsFunc(m.pools, func(steps []int) bool { return steps[m.now/m.step] >= m.count }) {
				possible++
			}
			if b.works() {
				working++
			}
			billed += float64(len(m.machines))
			b.mu.Unlock()
		}
		s = gangScore{possible / samples, working / samples, 1 - working*float64(m.count)/billed}
	})
	return s
}

// Neither pool has enough machines in the second hour. The gang has to give up those that it can get, and
// then move to the other pool.
func TestAGangPaysLittleWhileItCannotWork(t *testing.T) {
	verify.Slow(t)
	s := playGang(t, &trace{step: time.Hour, count: 8, pools: [][]int{{8, 7, 7, 7}, {0, 0, 8, 8}}})
	t.Logf("%+v", s)
	assert.InDelta(t, 0.75, s.possible, 0.01)
	assert.Greater(t, s.works, 0.68)
	assert.Less(t, s.idle, 0.2, "with seven machines that wait for an hour, it would be above a quarter")
}

func TestGangs(t *testing.T) {
	table := "| trace | machines | zones | days | possible % | works % | idle % |\n|---|---|---|---|---|---|---|\n"
	for _, tr := range tracesToMeasure(t) {
		t.Run(tr.name, func(t *testing.T) {
			s := playGang(t, tr)
			table += fmt.Sprintf("| %s | %d | %d | %.1f | %.1f | %.1f | %.1f |\n",
				tr.name, tr.count, len(tr.pools), tr.length().Hours()/24, 100*s.possible, 100*s.works, 100*s.idle)
			assert.Positive(t, s.works)
			if least, known := leastWork[tr.name]; known {
				assert.GreaterOrEqual(t, s.works, least, "share of the time in which the gang works")
				assert.LessOrEqual(t, s.idle, mostIdle, "share of the bill in which it idles")
			}
		})
	}
	fmt.Print(table)
}
