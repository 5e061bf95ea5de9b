// Package driving runs the controller of a fleet program. It keeps the run in a
// store, follows the shape file, serves the status page and the commands, tears the
// fleet down on request, and shuts down in order. The program supplies the backend.
//
//	DIR/fleet.db      the store; open while a controller uses DIR
//	DIR/control.sock  the socket for commands
//	DIR/fleet.run/    files about the run; deleted once all machines are gone
package driving

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
	promprovisioning "github.com/swactor/provisioning/contrib/prometheus"
	"github.com/swactor/provisioning/examples/sshfleet/internal/atomicfile"
	"github.com/swactor/provisioning/examples/sshfleet/internal/shapefile"
	"github.com/swactor/provisioning/metrics"
	"github.com/swactor/provisioning/status"
)

// ExitAtOnce is the exit status after a second interrupt.
const ExitAtOnce = 130 // 128 + SIGINT, as in a shell

const (
	// lookEvery is the interval between reads of the shape file.
	lookEvery = 250 * time.Millisecond
	// closeTimeout bounds the shutdown of the page and the control socket.
	closeTimeout = 2 * time.Second
	// killedTimeout is how long the store of a killed controller may be in use,
	// by a child that has not yet called exec. exitTimeout is how long a
	// controller may take to exit after a teardown.
	killedTimeout = time.Second
	exitTimeout   = 10 * time.Second
	// reclaimTimeout bounds the search for forgotten machines after a teardown.
	reclaimTimeout = time.Minute
)

// Program is a fleet program and its terminal.
type Program struct {
	Dir        string // directory of the fleet
	GiveBack   string // command that destroys all machines
	Repair     string // what to do if the store is damaged
	Out, Errs  io.Writer
	Interrupts <-chan os.Signal
}

// Options are the flags of the command up.
type Options struct {
	Shape       string
	Page        string
	Verbose     bool
	MaxInFlight int
}

// Flags defines the flags of the command up.
func Flags(flags *flag.FlagSet) *Options {
	o := new(Options)
	flags.StringVar(&o.Shape, "shape", "fleet.yaml", "the shape `FILE`; changes of the file are applied")
	flags.StringVar(&o.Page, "http", "", "serve the status page at `ADDR`, such as :8080; the default host is 127.0.0.1")
	flags.BoolVar(&o.Verbose, "v", false, "print every event")
	flags.IntVar(&o.MaxInFlight, "max-in-flight", 16, "maximum number of calls in flight; 0 means no limit")
	return o
}

// Controller drives the run of a directory.
type Controller struct {
	Host *provisioning.Controller // set by Drive

	newRun  provisioning.RunID // the ID of the run if a new one begins; empty for a teardown
	program Program
	options Options
	log     *slog.Logger
	counts  metrics.Collector
	store   interface {
		provisioning.Store
		Close() error
	}
	watcher   *shapefile.Watcher // nil for a teardown
	groups    []provisioning.NodeGroupSpec
	unstored  bool                   // groups must be offered again
	problem   atomic.Pointer[string] // of the shape file
	join      JoinAddress
	teardowns chan struct{}
	once      sync.Once
}

// Open reads the shape file and opens the store of the directory, which no other
// controller can open until Close. Without options, the controller will tear the
// fleet down.
func Open(program Program, options *Options) (*Controller, error) {
	ctl := &Controller{program: program, teardowns: make(chan struct{})}
	ctl.problem.Store(new(string))
	patience := exitTimeout
	if options != nil {
		var err error
		if ctl.watcher, ctl.groups, err = shapefile.Watch(options.Shape); err != nil {
			return nil, err
		}
		ctl.options, ctl.newRun, patience = *options, provisioning.NewRunID(), killedTimeout
	}
	level := slog.LevelInfo
	if ctl.options.Verbose {
		level = slog.LevelDebug
	}
	ctl.log = slog.New(slog.NewTextHandler(program.Out, &slog.HandlerOptions{Level: level}))
	if err := os.MkdirAll(RunPath(program.Dir, ""), 0o700); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var err error
	ctl.store, err = boltstore.OpenWait(ctx, filepath.Join(program.Dir, "fleet.db"))
	if errors.Is(err, provisioning.ErrInUse) {
		return nil, fmt.Errorf("fleet: a controller is running in this directory: %s", program.Dir)
	}
	return ctl, ctl.repairable(err)
}

// Close closes the store.
func (ctl *Controller) Close() error { return ctl.store.Close() }

// RunPath returns the path of a file about the run.
func RunPath(dir, name string) string { return filepath.Join(dir, "fleet.run", name) }

const joinFile = "join.json"

// repairable adds what to do to the error of a damaged store.
func (ctl *Controller) repairable(err error) error {
	if errors.Is(err, provisioning.ErrStoreCorrupt) {
		return fmt.Errorf("%w\n%s", err, ctl.program.Repair)
	}
	return err
}

// connect sets Host. The run in the store goes on. A new one begins if there is
// none, or if the last one has been torn down.
func (ctl *Controller) connect(config provisioning.ControllerConfig) (err error) {
	config.Store, config.OnEvent = ctl.store, ctl.counts.OnEvent
	config.MaxInFlight = ctl.options.MaxInFlight
	config.Shape = provisioning.ClusterShape{RunID: ctl.newRun, Groups: ctl.groups} // generation 0: it takes effect if the file has changed
	if ctl.watcher == nil {
		// The machines must go even if the backend would refuse their groups now.
		config.Backend = struct{ provisioning.EffectBackend }{config.Backend}
	}
	ctl.Host, err = provisioning.NewController(config)
	if errors.Is(err, provisioning.ErrRunChanged) {
		config.Shape.RunID = ""
		ctl.Host, err = provisioning.NewController(config)
	}
	return ctl.repairable(err)
}

// Drive runs a controller with the backend and the retry policy of config until
// an interrupt, the end of a teardown, or a failure of the library. A teardown
// that an earlier process has begun goes on. A second interrupt exits the program
// immediately.
func (ctl *Controller) Drive(config provisioning.ControllerConfig) (err error) {
	if err := ctl.connect(config); err != nil {
		return err
	}
	p := ctl.program
	if ctl.join.Listen != "" { // before an agent gets the address
		if err := atomicfile.WriteJSON(RunPath(p.Dir, joinFile), ctl.join); err != nil {
			return err
		}
	}
	intro := fmt.Sprintf("%s in %s", ctl.Host.Status().RunID, p.Dir)
	if address := ctl.options.Page; address != "" {
		if strings.HasPrefix(address, ":") { // the page has no password
			address = "127.0.0.1" + address
		}
		listener, err := net.Listen("tcp", address)
		if err != nil {
			return err
		}
		end := serve(listener, ctl.page())
		defer func() { err = errors.Join(err, end()) }()
		intro += fmt.Sprintf(", page at http://%v/", listener.Addr())
	}
	commands, err := listen(p.Dir)
	if err != nil {
		return err
	}
	end := serve(commands, ctl.commands())
	defer func() { err = errors.Join(err, end()) }()
	fmt.Fprintln(p.Out, intro)
	ctl.Host.OnEvent(provisioning.LogEvents(ctl.log))

	cause, err := ctl.loop()
	fmt.Fprintf(p.Errs, "%v: stopping\n", cause)
	billed, closeErr := ctl.Host.Close(context.Background()) // needs no timeout: a second interrupt ends the program
	err = errors.Join(err, closeErr)
	switch {
	case cause == errTornDown:
		if reclaimErr := reclaim(config.Backend, ctl.Host.Status().RunID); reclaimErr != nil {
			return errors.Join(err, reclaimErr)
		}
		fmt.Fprintf(p.Out, noMachines, p.Dir)
		err = errors.Join(err, os.RemoveAll(RunPath(p.Dir, "")))
	case ctl.Host.Status().TearingDown:
		fmt.Fprintf(p.Out, "%d machines are left. To continue the teardown, run: %s\n", len(billed), p.GiveBack)
	default:
		fmt.Fprintf(p.Out, "%d machines keep running. The next up continues with them. To give them back, run: %s\n", len(billed), p.GiveBack)
	}
	return err
}

// page returns the status page of the library, with metrics for Prometheus.
func (ctl *Controller) page() http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(promprovisioning.NewCollector(&ctl.counts, ctl.Host.Status))
	mux := http.NewServeMux()
	mux.Handle("/", status.Handler(ctl.Host))
	mux.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	return mux
}

// loop runs Host and returns why it ended. err is set if that is a failure.
func (ctl *Controller) loop() (cause, err error) {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	run := ctl.Host.Run
	if ctl.watcher == nil || ctl.Host.Status().TearingDown {
		run = ctl.Host.Teardown
	}
	ended, interrupted := make(chan error, 2), make(chan os.Signal, 1)
	go func() {
		if err := run(ctx); !errors.Is(err, provisioning.ErrControllerRunning) { // else a teardown began first and runs the passes
			ended <- err
		}
	}()
	go func() {
		interrupted <- <-ctl.program.Interrupts
		<-ctl.program.Interrupts
		fmt.Fprintf(ctl.program.Errs, "Exited immediately. The next up continues with the machines. To give them back, run: %s\n", ctl.program.GiveBack)
		os.Exit(ExitAtOnce)
	}()
	look := time.NewTicker(lookEvery)
	defer look.Stop()
	teardowns := ctl.teardowns
	for {
		select {
		case <-look.C:
			if ctl.watcher != nil {
				ctl.reload()
			}
		case <-teardowns:
			teardowns = nil
			go func() { ended <- ctl.Host.Teardown(ctx) }()
		case err := <-ended:
			return cmp.Or(err, errTornDown), err
		case s := <-interrupted:
			return fmt.Errorf("%v", s), nil
		}
	}
}

// reclaim destroys the machines that the store does not know. The next up starts a
// new run, which would never find them.
func reclaim(backend provisioning.EffectBackend, run provisioning.RunID) error {
	ctx, cancel := context.WithTimeout(context.Background(), reclaimTimeout)
	defer cancel()
	err := provisioning.Reclaim(ctx, backend, run)
	if err != nil && !errors.Is(err, provisioning.ErrNoLister) {
		return fmt.Errorf("fleet: some machines may be left; repeat the teardown: %w", err)
	}
	return nil
}

var errTornDown = errors.New("all machines are destroyed")

// reload offers the content of the file if it has changed, and again while it
// cannot be stored.
func (ctl *Controller) reload() {
	groups, changed, err := ctl.watcher.Look()
	if changed {
		ctl.groups, ctl.unstored = groups, true
	}
	if err == nil && ctl.unstored {
		err = ctl.Host.UpdateDesired(context.Background(), provisioning.ClusterShape{Groups: ctl.groups})
		ctl.unstored = errors.Is(err, provisioning.ErrStore)
		switch {
		case err == nil:
			ctl.problem.Store(new(string))
			ctl.log.Info("the shape file was read", "generation", ctl.Host.Status().Generation)
		case !changed: // reported before
			return
		}
	}
	if err != nil {
		problem := err.Error()
		ctl.problem.Store(&problem)
		ctl.log.Warn("the shape file is refused, the previous shape stays in effect", "error", err)
	}
}
