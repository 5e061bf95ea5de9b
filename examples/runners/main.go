// Command runners runs jobs on machines that it rents for them, like a CI system.
// README.md says how to use it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/boltstore"
)

// options are the flags and the environment.
type options struct {
	config, listen, etcd, postgres, token string
	teardown                              bool
}

func main() {
	o := options{token: os.Getenv("RUNNERS_TOKEN")}
	flag.StringVar(&o.config, "config", "runners.json", "configuration `file`")
	flag.StringVar(&o.listen, "listen", "127.0.0.1:8089", "`address` of the API")
	flag.StringVar(&o.etcd, "etcd", "", "`addresses` of etcd, to share the cluster with other processes")
	flag.StringVar(&o.postgres, "postgres", "", "`URL` of PostgreSQL, to use it as the store; further processes stand by")
	flag.BoolVar(&o.teardown, "teardown", false, "give all machines back and exit")
	flag.Parse()
	log := slog.New(slog.NewTextHandler(os.Stderr, nil))
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, o, log); err != nil {
		log.Error("the service has failed", "err", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, o options, log *slog.Logger) error {
	config, err := readConfig(o.config)
	if err != nil && !(o.teardown && errors.Is(err, errNoGroups)) {
		return fmt.Errorf("%s: %w", o.config, err)
	}
	s, err := NewService(config.Groups, log)
	if err != nil {
		return fmt.Errorf("%s: %w", o.config, err)
	}
	var file *boltstore.Store
	machines := config.Store + ".machines" // a store must not find the machines of another one
	switch {
	case o.etcd != "" && o.postgres != "":
		return errors.New("choose either -etcd or -postgres")
	case o.etcd != "":
		machines += "-etcd"
	case o.postgres != "":
		machines += "-postgres"
	default:
		if file, err = boltstore.Open(config.Store); errors.Is(err, provisioning.ErrInUse) {
			log.Info("waiting until the other process that uses the store has ended", "store", config.Store)
			file, err = boltstore.OpenWait(ctx, config.Store)
		}
		if err != nil {
			return err
		}
		defer file.Close()
	}
	listener, err := net.Listen("tcp", o.listen)
	if err != nil && o.teardown { // another process serves there
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return err
	}
	defer listener.Close()
	address := listener.Addr().(*net.TCPAddr)
	if s.token = o.token; s.token == "" {
		tokenFile := config.Store + ".token"
		if s.token, err = tokenIn(tokenFile); err != nil {
			return err
		}
		log.Info("$RUNNERS_TOKEN is not set, so requests need the token in a file", "file", tokenFile)
	}
	if err := s.rentLocally(machines, address); err != nil { // set s.backend with your provider instead
		return err
	}
	switch {
	case o.etcd != "":
		err = s.Share(config.Run, strings.Split(o.etcd, ","), address.String())
	case o.postgres != "":
		err = s.Lead(config.Run, o.postgres)
	default:
		err = s.Own(config.Run, file)
	}
	if err != nil {
		return err
	}
	return s.serve(ctx, listener, o.teardown)
}

// serve drives the cluster and answers requests. A teardown needs both too, because
// machines report the end of their jobs.
func (s *Service) serve(ctx context.Context, listener net.Listener, teardown bool) (err error) {
	s.log.Info("listening", "address", listener.Addr())
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	server := &http.Server{Handler: s.Handler(), MaxHeaderBytes: 64 << 10,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 30 * time.Second, WriteTimeout: 2 * time.Minute, IdleTimeout: 2 * time.Minute}
	running, serving := make(chan error, 1), make(chan error, 1)
	go func() { running <- s.Run(ctx); stop() }()
	go func() { serving <- server.Serve(listener); stop() }()
	if teardown {
		err = s.Teardown(ctx)
	} else if err = s.Start(ctx); err == nil {
		s.log.Info("serving", "page", "http://"+listener.Addr().String()+"/fleet/")
		<-ctx.Done()
		s.log.Info("stopping; the machines and their jobs go on until -teardown")
	} else if ctx.Err() != nil { // a standby was stopped
		err = nil
	}
	stop()
	err = errors.Join(err, <-running, server.Close())
	if failure := <-serving; !errors.Is(failure, http.ErrServerClosed) {
		err = errors.Join(err, failure)
	}
	return err
}
