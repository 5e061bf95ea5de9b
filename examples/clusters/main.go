// Command clusters is a service that creates, resizes and deletes clusters for many customers on
// one account. README.md shows how to try it.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	dir := flag.String("dir", "clusters.state", "the directory for the stores and the simulated machines")
	addr := flag.String("listen", "127.0.0.1:8080", "the address of the API")
	quota := flag.Int("quota", 600, "the number of machines that the account may have")
	spare := flag.Int("spare", 20, "how many of them are promised to no customer")
	rate := flag.Int("rate", 10, "calls to the provider per second, for all clusters together")
	latency := flag.Duration("latency", 2*time.Second, "how long the simulated provider takes to answer a create or destroy")
	flag.Parse()
	if *rate < 1 || *rate > 1e6 {
		return errors.New("-rate must be 1 to 1000000")
	}
	if *spare < 0 || *spare >= *quota {
		return errors.New("-spare must be at least 0, and below -quota")
	}

	stores, err := openDirectory(filepath.Join(*dir, "stores"))
	if err != nil {
		return err
	}
	defer stores.Close()
	backend := cloud{dir: filepath.Join(*dir, "cloud"), latency: *latency} // your provider
	if err := os.MkdirAll(backend.dir, 0o700); err != nil {
		return err
	}
	s, err := Open(Config{Backend: backend, Limiter: newLimiter(*rate), Quota: *quota, Spare: *spare, Stores: stores})
	if err != nil {
		return err
	}
	defer s.Close()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	listener, err := net.Listen("tcp", *addr)
	if err != nil {
		return err
	}
	fmt.Printf("http://%s/clusters\n", listener.Addr())
	server := &http.Server{Handler: handler(s), ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err = <-failed:
	case <-ctx.Done():
	}
	return errors.Join(err, server.Shutdown(context.Background())) // waits for the last request
}
