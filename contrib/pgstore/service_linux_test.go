package pgstore

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/swactor/provisioning"
)

// call is what a process tells the provider.
type call struct {
	Kind     string // create, destroy or the name of a hook; lead and tick are only for the test
	Data     string // of the cluster, under a manager
	Key      provisioning.ExternalKey
	Repeated bool // the store knows of an earlier create
	PID      int
}

// backend is no Lister, so only the store keeps machines from being forgotten.
type backend struct {
	send func(context.Context, call) error // nil: every call succeeds at once
}

func (b backend) call(ctx context.Context, c call) error {
	if b.send == nil {
		return nil
	}
	return b.send(ctx, c)
}

func (b backend) CreateLease(ctx context.Context, r provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if err := b.call(ctx, call{Kind: "create", Key: r.Key, Repeated: r.CreatesSent > 0}); err != nil {
		return provisioning.CreateLeaseResult{}, err
	}
	return provisioning.CreateLeaseResult{Lease: provisioning.ProviderLeaseID(r.Key.Token())}, nil
}

func (b backend) DestroyLease(ctx context.Context, r provisioning.DestroyLeaseRequest) error {
	return b.call(ctx, call{Kind: "destroy", Key: r.Key})
}

func (backend) LookupEndpoint(context.Context, provisioning.LookupEndpointRequest) (provisioning.LookupEndpointResult, error) {
	return provisioning.LookupEndpointResult{Endpoint: &provisioning.SSHEndpoint{Host: "machine.invalid", Port: 22}}, nil
}

func (backend) StartBootstrap(_ context.Context, r provisioning.StartBootstrapRequest) (provisioning.StartBootstrapResult, error) {
	r.Sink.Joined("session", provisioning.SwactorID(r.Lease))
	return provisioning.StartBootstrapResult{Session: "session"}, nil
}

func (backend) BootstrapConvergenceObserved(context.Context, provisioning.BootstrapConvergenceObservedRequest) error {
	return nil
}

func (backend) CancelBootstrap(context.Context, provisioning.CancelBootstrapRequest) error {
	return nil
}

func sendTo(url string) func(context.Context, call) error {
	return func(ctx context.Context, c call) error {
		c.PID = os.Getpid()
		body, _ := json.Marshal(c)
		request, _ := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(body))
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		return response.Body.Close()
	}
}

// provider keeps the books. It recognizes a repeated create by its key.
type provider struct {
	answers sync.RWMutex // while it is locked, calls take effect but get no answer

	mu     sync.Mutex
	leader int         // the PID of the last controller
	terms  int         // controllers so far
	calls  map[int]int // creates and destroys by PID
	live   map[provisioning.ExternalKey]bool
	begun  map[provisioning.ExternalKey]bool // by a create that is no repetition
	steady int                               // machines that were rented for that group
	faults []string

	estates  map[provisioning.RunID]*estate // nil unless the service has a manager
	isEnding bool                           // the steady cluster may be deleted
}

func (p *provider) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	var c call
	if json.NewDecoder(r.Body).Decode(&c) != nil {
		return // the process was killed
	}
	p.record(c)
	p.answers.RLock()
	defer p.answers.RUnlock()
	time.Sleep(time.Duration(60+c.Key.Attempt%7*20) * time.Millisecond) // so that faults meet calls that have taken effect
}

func (p *provider) record(c call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.estates != nil {
		p.recordForHooks(c)
	}
	switch c.Kind {
	case "lead":
		p.leader, p.terms = c.PID, p.terms+1
	case "destroy":
		p.calls[c.PID]++
		p.live[c.Key] = false
	case "create":
		p.calls[c.PID]++
		alive, known := p.live[c.Key]
		if known && !alive || p.begun[c.Key] && !c.Repeated {
			p.faults = append(p.faults, fmt.Sprintf("the key %v was used again", c.Key))
		}
		for other, alive := range p.live {
			if alive && other.Run == c.Key.Run && other.Node == c.Key.Node && other != c.Key {
				p.faults = append(p.faults, fmt.Sprintf("%v is rented beside %v", c.Key, other))
			}
		}
		if !known && isSteady(c.Key) {
			p.steady++
		}
		p.live[c.Key], p.begun[c.Key] = true, p.begun[c.Key] || !c.Repeated
	}
}

// The test binary is also the service.
func TestMain(m *testing.M) {
	programs := map[string]func(database, provider, lease string) error{"service": runService, "manager": runManager}
	if len(os.Args) != 5 || programs[os.Args[1]] == nil {
		os.Exit(m.Run())
	}
	if err := programs[os.Args[1]](os.Args[2], os.Args[3], os.Args[4]); err != nil {
		log.Fatal(err)
	}
}

const steadyNodes = 20

func isSteady(key provisioning.ExternalKey) bool {
	return strings.HasPrefix(string(key.Node), "steady")
}

// runService keeps one group, and changes another all the time.
func runService(database, provider, lease string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	config := Config{Name: "fleet", OnError: func(err error) { log.Print(err) }}
	if config.Lease, err = time.ParseDuration(lease); err != nil {
		return err
	}
	if config.Pool, err = pgxpool.New(ctx, database); err != nil {
		return err
	}
	send, random := sendTo(provider), rand.New(rand.NewPCG(1, 1))
	controller := cluster(steadyNodes, send)
	controller.Shape.Groups = append(controller.Shape.Groups, provisioning.NodeGroupSpec{GroupID: "churn"})
	return Lead(ctx, config, controller, func(ctx context.Context, c *provisioning.Controller) {
		for kind := "lead"; send(ctx, call{Kind: kind}) == nil; kind = "tick" {
			if err := c.Update(ctx, func(s *provisioning.ClusterShape) { s.Group("churn").Count = random.IntN(10) }); err != nil {
				log.Print(err)
			}
		}
	})
}
