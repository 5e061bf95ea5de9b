package abuse

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"runtime"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

func heap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc) >> 20
}

// After a round trip through JSON, Decide must see nothing to do, unless the
// shape was refused.
func TestStateRoundTripKeepsSpec(t *testing.T) {
	shape := p.ClusterShape{RunID: "r", Generation: 1, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: 1,
		Boot: p.BootSpec{Env: map[string]string{"KEY": "\xff\xfe"}}}}}
	d, err := p.NewClusterDriver(shape, p.Config{})
	if errors.Is(err, p.ErrInvalidShape) {
		return // the shape is refused, so no such machine exists
	}
	if err != nil {
		t.Fatal(err)
	}
	fake := fakebackend.New(fakebackend.Config{Inline: true, Start: noon})
	x, _ := p.NewExecutor(fake, p.ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	if _, err := d.DriveUntilBlocked(noon, x); err != nil {
		t.Fatal(err)
	}
	text, err := json.Marshal(d.Snapshot())
	if err != nil {
		t.Fatal(err)
	}
	var back p.ClusterState
	if err := json.Unmarshal(text, &back); err != nil {
		t.Fatal(err)
	}
	want, _ := p.Expand(shape)
	if a := p.Decide(d.Snapshot(), want, noon).Actions; len(a) != 0 {
		t.Fatalf("before: %v", a)
	}
	if a := p.Decide(&back, want, noon).Actions; len(a) != 0 {
		t.Errorf("a ready machine that nobody touched is to be given up after a round trip through JSON: %v %v (%s)", a[0].Kind, a[0].Node, a[0].Rule)
	}
}

// The provider answers every call with an error of 1 MB.
func TestLongErrorsAreBounded(t *testing.T) {
	const slots = 10
	shape := p.ClusterShape{RunID: "r", Generation: 1, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: slots}}}
	d, _ := p.NewClusterDriver(shape, p.Config{})
	n := 0
	x, _ := p.NewExecutor(&backend{create: func(ctx context.Context, r p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
		n++
		return p.CreateLeaseResult{}, p.Rejected(errors.New(fmt.Sprint(n) + strings.Repeat("<html>", 1<<20/6)))
	}}, p.ExecutorConfig{Deliver: d.Deliver, Go: func(f func()) { f() }})
	before := heap()
	now := noon
	for range 9 {
		d.DriveUntilBlocked(now, x)
		now = now.Add(time.Minute)
	}
	if grown := heap() - before; grown > 20 {
		t.Errorf("%d slots without a machine hold %d MiB of error text", slots, grown)
	}
	runtime.KeepAlive(x)
}

func seal(lines ...string) []byte {
	var out bytes.Buffer
	table := crc32.MakeTable(crc32.Castagnoli)
	var sum uint32
	for _, l := range lines {
		sum = crc32.Update(sum, table, []byte(l))
		fmt.Fprintf(&out, "%s,\"crc\":\"%08x\"}\n", l[:len(l)-1], sum)
	}
	return out.Bytes()
}

// A journal of half a kilobyte describes a million slots or more.
func TestReplayBomb(t *testing.T) {
	var journal bytes.Buffer
	count := 1 << 20
	shape := p.ClusterShape{RunID: "r", Generation: 1, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: count}}}
	_, err := p.NewClusterDriver(shape, p.Config{Journal: &journal, MaxNodes: 1 << 24})
	if err != nil {
		t.Fatal(err)
	}
	head := journal.String()
	head = head[:strings.LastIndex(head, `,"crc"`)] + "}"
	text := seal(head, `{"pass":{"at":"2026-01-02T12:00:00Z"}}`)
	before := heap()
	began := time.Now()
	report, err := p.Replay(bytes.NewReader(text))
	grown := heap() - before
	t.Logf("%d bytes of journal: %v, %d MiB, err %v, difference %v", len(text), time.Since(began), grown, err, report.Difference != nil)
	if grown > 64 {
		t.Errorf("%d bytes of journal cost %d MiB (16 times that with 16,777,216 slots)", len(text), grown)
	}
	runtime.KeepAlive(report.Driver)
}

// A large shape contains one text that is not valid UTF-8.
func TestJournalOfALargeShapeWithOneByte(t *testing.T) {
	for _, value := range []string{"good", "\xff"} {
		shape := p.ClusterShape{RunID: "r", Generation: 1, Groups: []p.NodeGroupSpec{{GroupID: "w", Count: 0,
			Boot: p.BootSpec{Env: map[string]string{"a": strings.Repeat("x", 8<<20), "b": value}}}}}
		began := time.Now()
		var journal bytes.Buffer
		_, err := p.NewClusterDriver(shape, p.Config{Journal: &journal})
		t.Logf("%q: %v %v %d", value, time.Since(began), err, journal.Len())
	}
}

type backend struct {
	create  func(context.Context, p.CreateLeaseRequest) (p.CreateLeaseResult, error)
	start   func(context.Context, p.StartBootstrapRequest) (p.StartBootstrapResult, error)
	destroy func(context.Context, p.DestroyLeaseRequest) error
}

func (b *backend) CreateLease(ctx context.Context, r p.CreateLeaseRequest) (p.CreateLeaseResult, error) {
	return b.create(ctx, r)
}
func (b *backend) LookupEndpoint(context.Context, p.LookupEndpointRequest) (p.LookupEndpointResult, error) {
	return p.LookupEndpointResult{Endpoint: &p.SSHEndpoint{Host: "h", Port: 1}}, nil
}
func (b *backend) StartBootstrap(ctx context.Context, r p.StartBootstrapRequest) (p.StartBootstrapResult, error) {
	if b.start != nil {
		return b.start(ctx, r)
	}
	s := p.BootstrapSessionID(r.Key.Token())
	r.Sink.Joined(s, "a")
	return p.StartBootstrapResult{Session: s}, nil
}
func (b *backend) BootstrapConvergenceObserved(context.Context, p.BootstrapConvergenceObservedRequest) error {
	return nil
}
func (b *backend) CancelBootstrap(context.Context, p.CancelBootstrapRequest) error { return nil }
func (b *backend) DestroyLease(ctx context.Context, r p.DestroyLeaseRequest) error {
	if b.destroy != nil {
		return b.destroy(ctx, r)
	}
	return nil
}
