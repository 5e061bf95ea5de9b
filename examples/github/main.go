// Command github autoscales GitHub Actions with runners that take one job each. It has never run
// against GitHub: read README.md first.
//
//	github -org acme -repos app,site -labels self-hosted,linux COMMAND [ARGUMENT...]
//
// COMMAND starts the runner on a machine. The environment has GITHUB_TOKEN, WEBHOOK_SECRET and
// PHONEHOME_SECRET.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/agents"
	"github.com/swactor/provisioning/agents/ci"
	"github.com/swactor/provisioning/contrib/boltstore"
	"github.com/swactor/provisioning/contrib/github"
	"github.com/swactor/provisioning/phonehome"
	"github.com/swactor/provisioning/phonehome/localmachine"
)

const group = "runner"

type options struct {
	github      githubprovisioning.Config
	command     []string
	listen, dir string
	max         int
	interval    time.Duration
	teardown    bool
	homeSecret  []byte
}

func parseOptions(args []string, getenv func(string) string) (options, error) {
	o := options{github: githubprovisioning.Config{Token: getenv("GITHUB_TOKEN"), WebhookSecret: getenv("WEBHOOK_SECRET")}, homeSecret: []byte(getenv("PHONEHOME_SECRET"))}
	flags := flag.NewFlagSet("github", flag.ExitOnError)
	flags.StringVar(&o.github.Organization, "org", "", "the `organization`")
	repos := flags.String("repos", "", "the `repositories` whose jobs count, separated by commas")
	labels := flags.String("labels", "self-hosted", "all `labels` of a runner, separated by commas")
	flags.Int64Var(&o.github.RunnerGroup, "runner-group", 1, "the `ID` of the runner group")
	flags.StringVar(&o.listen, "listen", "127.0.0.1:8080", "the loopback `address` for the webhook and the machines")
	flags.StringVar(&o.dir, "dir", "github-runners", "the `directory` of the store and the machines")
	flags.IntVar(&o.max, "max", 4, "the largest `number` of machines")
	flags.DurationVar(&o.interval, "interval", 10*time.Second, "the `time` between two surveys, and two reports of a machine")
	flags.BoolVar(&o.teardown, "teardown", false, "wait for the jobs, give all machines back, and exit")
	if err := flags.Parse(args); err != nil {
		return o, err
	}
	o.github.Repositories, o.command = strings.Split(*repos, ","), flags.Args()
	o.github.Groups = []ci.Group{{ID: group, Labels: strings.Split(*labels, ",")}}
	switch {
	case o.github.Organization == "" || *repos == "" || *labels == "" || len(o.command) == 0:
		return o, errors.New("-org, -repos, -labels and the command of the runner must not be empty")
	case o.github.Token == "" || o.github.WebhookSecret == "" || len(o.homeSecret) == 0:
		return o, errors.New("set GITHUB_TOKEN, WEBHOOK_SECRET and PHONEHOME_SECRET")
	}
	return o, nil
}

func main() {
	o, err := parseOptions(os.Args[1:], os.Getenv)
	if err != nil {
		log.Fatal(err)
	}
	listener, err := net.Listen("tcp", o.listen)
	if err != nil {
		log.Fatal(err)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := serve(ctx, o, listener); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// newBackend is the place to put your provider. docs/boot.md has the lines for EC2.
func newBackend(o options, address net.Addr) (*phonehome.Backend, error) {
	home := phonehome.Config{URL: fmt.Sprint("http://", address, "/home"), Secret: o.homeSecret, Interval: o.interval}
	provider, err := localmachine.New(localmachine.Config{Dir: filepath.Join(o.dir, "machines"), Script: home.Script})
	if err != nil {
		return nil, err
	}
	return phonehome.New(provider, home)
}

func groupSpec(command []string) provisioning.NodeGroupSpec {
	boot := agents.Boot(command[0], command[1:]...)
	boot.Env[agents.ProbeVariable] = githubprovisioning.Probe
	return provisioning.NodeGroupSpec{GroupID: group, Boot: boot,
		Rollout: provisioning.Rollout{Surge: 1, HaltAfter: 3}, Health: provisioning.Health{ToleranceSeconds: 600}}
}

// serve runs the service until ctx ends. The machines keep running, and the next process finds them.
func serve(ctx context.Context, o options, listener net.Listener) (err error) {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	github, err := githubprovisioning.New(o.github)
	if err != nil {
		return err
	}
	defer github.Close()
	backend, err := newBackend(o, listener.Addr())
	if err != nil {
		return err
	}
	scaler, err := agents.New(agents.Config{Group: group, System: github.Router().System(group), Max: o.max, Interval: o.interval})
	if err != nil {
		return err
	}
	store, err := boltstore.OpenWait(ctx, filepath.Join(o.dir, "store.db"))
	if err != nil {
		return err
	}
	defer store.Close()
	// The shape has no RunID, so a new store draws one and an existing store keeps its own. The names of
	// the runners follow from it, which keeps two services on one organization apart.
	controller, err := provisioning.NewController(scaler.Configure(provisioning.ControllerConfig{
		Backend: backend, Store: store,
		Retry:         provisioning.RetryPolicy{MaxRestartDelay: time.Hour},
		CheckInterval: 30 * time.Second, InventoryInterval: 5 * time.Minute,
		OnEvent: provisioning.LogEvents(slog.Default()),
	}))
	if err != nil {
		return err
	}
	defer func() {
		_, closeErr := controller.Close(context.Background())
		err = errors.Join(err, closeErr, scaler.Stats().Err) // such as a registration that a teardown has left
	}()

	routes := http.NewServeMux()
	routes.Handle("POST /webhook", github.Webhook())
	routes.Handle("POST /home", backend)
	routes.Handle("POST /home/agents", agents.Handler(backend.Authenticate, scaler))
	server := &http.Server{Handler: routes, ReadTimeout: 30 * time.Second}
	defer server.Close()
	go func() { fail(server.Serve(listener)) }()
	if o.teardown {
		return controller.Teardown(ctx)
	}
	go func() { fail(controller.Run(ctx)) }()
	if err := scaler.SetGroup(ctx, controller.Update, groupSpec(o.command)); err != nil {
		return err
	}
	<-ctx.Done()
	return context.Cause(ctx)
}
