// This file has the service under test, which is a process of its own so that it can be killed.

package jobsystems

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/agents/gitea"
	"github.com/swactor/provisioning/agents/slurm"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

const (
	maxMachines = 6
	idleTime    = 4 * time.Second
	offlineTime = 40 * time.Second
)

// group is a group of the service. It has Slurm, Cloud, GiteaToken, or Labels for a router.
type group struct {
	ID         provisioning.NodeGroupID
	Agent      []string
	Slurm      *slurm.Config
	GiteaToken string

	Cloud    *slurm.CloudConfig // its machines have slurm.Boot, unless Agent is set
	Warm     int
	IdleTime time.Duration
	Rollout  provisioning.Rollout

	Labels, Requires []string
	Max              int
}

type serviceConfig struct {
	Secret, Image string
	Groups        []group
	Routed        *routedServer
}

type service struct {
	t      *testing.T
	config serviceConfig
	kill   func()
}

func startService(t *testing.T, groups ...group) *service { return startServiceFor(t, nil, groups...) }

func startServiceFor(t *testing.T, routed *routedServer, groups ...group) *service {
	run(t, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test",
		"-addext", "subjectAltName=IP:"+host, "-keyout", path("key"), "-out", path("cert"))
	require.NoError(t, os.Mkdir(path("machines"), 0o700))
	s := &service{t: t, config: serviceConfig{Secret: rand.Text() + rand.Text(), Groups: groups, Routed: routed}, kill: func() {}}
	s.restart("v0")
	return s
}

// restart kills the service with SIGKILL, and starts it with an image.
func (s *service) restart(image string) {
	s.kill()
	s.config.Image = image
	config, err := json.Marshal(s.config)
	require.NoError(s.t, err)
	before := s.starts()
	s.kill = start(s.t, "service", []string{"SERVICE=" + string(config)}, os.Args[0], "service")
	await(s.t, "the service runs with the image "+image, func() bool { return s.starts() > before })
}

const startedLine = "the groups are set"

func (s *service) starts() int { return strings.Count(s.log(), startedLine) }

const provenLine = "an agent has proven the image "

// awaitProof returns once the store knows that an image works. The job of its agent may begin before a survey shows that.
func (s *service) awaitProof(image string) {
	s.t.Helper()
	await(s.t, provenLine+image, func() bool { return strings.Contains(s.log(), provenLine+image+"\n") })
}

// turns returns how many nodes have had their turn in a rollout.
func (s *service) turns() int { return strings.Count(s.log(), "it is outdated") }

// machinesWith returns the machines that have an image.
func (s *service) machinesWith(image string) []string {
	return slices.DeleteFunc(s.machines(), func(machine string) bool { return read(s.t, "rented-"+machine) != image })
}

// rented returns how many machines the service has ever had.
func (s *service) rented() int { return len(must(filepath.Glob(path("rented-*")))) }

func (s *service) log() string {
	text, err := os.ReadFile(path("service.log"))
	if !os.IsNotExist(err) {
		require.NoError(s.t, err)
	}
	return string(text)
}

// machines returns the machines that the provider has.
func (s *service) machines() []string {
	entries, err := os.ReadDir(path("machines"))
	require.NoError(s.t, err)
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func (g group) scaler(router *ci.Router) *agents.Scaler {
	config := agents.Config{Group: g.ID, Max: cmp.Or(g.Max, maxMachines), Warm: g.Warm, IdleTime: cmp.Or(g.IdleTime, idleTime), OfflineTime: offlineTime, Interval: 2 * time.Second}
	if g.Cloud != nil {
		config.System, config.Max = must(slurm.NewCloud(*g.Cloud)), 0
	} else if g.Slurm != nil {
		config.System = must(slurm.New(*g.Slurm))
	} else if g.Labels != nil {
		config.System = router.System(g.ID)
	} else {
		config.System = giteaSystem(g.ID, g.GiteaToken)
	}
	return must(agents.New(config))
}

func (g group) boot() provisioning.BootSpec {
	if g.Labels != nil {
		boot := gitea.Boot()
		boot.Env["TEST_PROGRAM"] = must(os.Executable())
		return boot
	}
	if g.Cloud == nil {
		return agents.Boot("agent", g.Agent...)
	}
	boot := slurm.Boot()
	if g.Agent != nil {
		boot.Args = agents.Boot("agent", g.Agent...).Args
	} else {
		boot.Args = slices.Insert(boot.Args, slices.Index(boot.Args, "shim")+1, "agent")
	}
	return boot
}

// troubled is a provider that fails while the test has made a file.
type troubled struct{ *localmachine.Provider }

func (p troubled) CreateLease(ctx context.Context, req provisioning.CreateLeaseRequest) (provisioning.CreateLeaseResult, error) {
	if group, _, _ := strings.Cut(string(req.Key.Node), "-"); exists(path("sold-out-"+group)) && !req.AdoptOnly {
		return provisioning.CreateLeaseResult{}, provisioning.Rejected(provisioning.ErrCapacity)
	}
	if !req.AdoptOnly { // first, because the service may be killed in the call
		if err := os.WriteFile(path("rented-"+req.Key.Label()), []byte(req.Spec.Shape.Image), 0o600); err != nil {
			return provisioning.CreateLeaseResult{}, err
		}
	}
	return p.Provider.CreateLease(ctx, req)
}

func (p troubled) DestroyLease(ctx context.Context, req provisioning.DestroyLeaseRequest) error {
	if exists(path("cannot-destroy")) {
		return errors.New("the API is down")
	}
	return p.Provider.DestroyLease(ctx, req)
}

// patient is a backend whose checks have to fail for a while. After a stall of this computer, every machine seems silent
// until its next report. A job would then rightly get a second machine, and no test could count them.
type patient struct {
	*phonehome.Backend
	failingSince sync.Map // by the key of the attempt
}

func (p *patient) CheckNode(ctx context.Context, req provisioning.CheckNodeRequest) error {
	err := p.Backend.CheckNode(ctx, req)
	if err == nil {
		p.failingSince.Delete(req.Key)
	} else if since, _ := p.failingSince.LoadOrStore(req.Key, time.Now()); time.Since(since.(time.Time)) < 20*time.Second {
		return provisioning.NotStarted(err)
	}
	return err
}

// logProofs writes the lines for awaitProof. A memo is stored after all nodes that its writer has seen.
func logProofs(ctx context.Context, controller *provisioning.Controller, id provisioning.NodeGroupID, logged map[string]bool) error {
	for _, n := range controller.Driver().NodesOf(id) {
		if image := n.Record.Spec.Shape.Image; !n.Record.ProvenAt.IsZero() && !logged[image] {
			if err := controller.SetMemos(ctx, provisioning.Record{Key: "test/proof", Value: []byte(rand.Text())}); err != nil {
				return err
			}
			logged[image] = true
			log.Print(provenLine, image)
		}
	}
	return nil
}

func serve() error {
	ctx := context.Background()
	var settings serviceConfig
	if err := json.Unmarshal([]byte(os.Getenv("SERVICE")), &settings); err != nil {
		return err
	}
	home := phonehome.Config{URL: "https://" + host + ":8443/home", Secret: []byte(settings.Secret),
		CA: string(must(os.ReadFile(path("cert")))), Interval: 3 * time.Second}
	backend := must(phonehome.New(troubled{must(localmachine.New(localmachine.Config{Dir: path("machines"),
		Env: []string{"DIR=" + path(), "HOST=" + host, "SLURM_CONF=" + os.Getenv("SLURM_CONF")},
		Script: func(req provisioning.CreateLeaseRequest) string {
			return fmt.Sprintf("echo %s >>\"$DIR/rented\"\ncat >script <<'END_OF_SCRIPT'\n%s\nEND_OF_SCRIPT\nexec machine %d %s sh script\n",
				req.Spec.GroupID, home.Script(req), uint64(req.Key.Attempt), req.Spec.Shape.Image)
		}}))}, home))

	config := provisioning.ControllerConfig{Backend: &patient{Backend: backend}, Store: must(boltstore.OpenWait(ctx, path("store"))),
		Shape: provisioning.ClusterShape{RunID: "farm"}, OnEvent: provisioning.LogEvents(slog.Default()),
		Retry:         provisioning.RetryPolicy{MaxDelay: 2 * time.Second}, // also between the calls of a drain
		CheckInterval: 5 * time.Second, InventoryInterval: 10 * time.Second}
	var router *ci.Router
	if settings.Routed != nil {
		router = settings.newRouter()
	}
	var scalers []*agents.Scaler
	for _, g := range settings.Groups {
		scaler := g.scaler(router)
		config, scalers = scaler.Configure(config), append(scalers, scaler)
	}
	controller := must(provisioning.NewController(config))
	http.Handle("POST /home", backend)
	http.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scalers...))

	failed := make(chan error)
	go func() { failed <- http.ListenAndServeTLS(host+":8443", path("cert"), path("key"), nil) }()
	go func() { failed <- controller.Run(ctx) }()
	for i, g := range settings.Groups {
		if err := scalers[i].SetGroup(ctx, controller.Update, provisioning.NodeGroupSpec{GroupID: g.ID,
			Shape: provisioning.NodeShape{Image: settings.Image}, Boot: g.boot(),
			Rollout: cmp.Or(g.Rollout, provisioning.Rollout{Surge: 1, HaltAfter: 3}), Health: provisioning.Health{ToleranceSeconds: 120}}); err != nil {
			return err
		}
	}
	log.Print(startedLine)
	proven := map[string]bool{}
	for tick := time.Tick(2 * time.Second); ; {
		select {
		case err := <-failed:
			return err
		case <-tick:
			if exists(path("tear-down")) {
				err := controller.Teardown(ctx)
				_, closeErr := controller.Close(ctx)
				return fmt.Errorf("torn down: %v", errors.Join(err, closeErr, scalers[0].Stats().Err))
			}
			for i, scaler := range scalers {
				if err := errors.Join(scaler.Stats().Err, logProofs(ctx, controller, settings.Groups[i].ID, proven)); err != nil {
					log.Print(err)
				}
			}
		}
	}
}
