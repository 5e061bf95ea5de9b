// This file serves the two ports of a service while its controller runs.

package service

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// Server says where a service listens. It has two ports, because every job can reach that of the machines.
type Server struct {
	// Addr is the address for the machines, such as ":8443". It is required.
	Addr string
	// TLS is usually that of [phonehome.OpenIdentity]. nil means plain HTTP, for local machines or
	// behind a proxy.
	TLS *tls.Config
	// PageAddr is the address for people, such as "127.0.0.1:9090". Empty means that there is no page.
	// A loopback address has plain HTTP. Any other needs TLS, so that the password is not sent in clear text.
	PageAddr string
	// Password is required for the page; see [Login].
	Password string
	// Teardown makes Run give all machines back for good; see [provisioning.Controller.Teardown]. The store
	// keeps that decision, so if the process ends too early, the next one goes on even without this field.
	Teardown bool
}

const (
	readTimeout  = 30 * time.Second
	writeTimeout = 3 * time.Minute // a shim waits 150 s for its variables
	closeTimeout = 10 * time.Second
)

// Run serves both ports, and runs the controller until ctx ends. The machines then keep running. With
// Teardown it returns once they are gone. In each case it closes the controller, so do not run that yourself.
//
// The ports are open before the controller starts, so nothing is rented if one is taken. They stay open
// until it has ended, because machines report during a teardown too. The error is
// [provisioning.ErrInvalidConfig], that of a port, or that of the controller's Run, Teardown or Close.
func (s Server) Run(ctx context.Context, controller *provisioning.Controller, machines, page http.Handler) error {
	ports, err := s.listen(machines, page)
	running, stop := context.WithCancel(ctx)
	defer stop()
	var serving sync.WaitGroup
	for _, p := range ports {
		serving.Go(func() { p.serve(); stop() })
	}

	if err == nil && s.Teardown {
		err = controller.Teardown(running) // which runs the passes itself
	} else if err == nil {
		err = controller.Run(running)
	}

	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	_, closeErr := controller.Close(closing)
	faults := []error{err, closeErr}
	for _, p := range ports {
		faults = append(faults, p.server.Close()) // a machine whose request is cut off repeats it
	}
	serving.Wait()
	for _, p := range ports {
		faults = append(faults, p.err)
	}
	return errors.Join(faults...)
}

// listen returns the ports that it has opened, also with an error.
func (s Server) listen(machines, page http.Handler) ([]*port, error) {
	var problem string
	switch {
	case s.Addr == "" || machines == nil:
		problem = "Addr and the handler for the machines are required"
	case s.PageAddr == "":
	case s.Password == "" || page == nil:
		problem = "PageAddr needs a Password and a page"
	case s.TLS == nil && !isLoopback(s.PageAddr):
		problem = "without TLS, PageAddr must be a loopback address with a port, such as 127.0.0.1:9090"
	}
	if problem != "" {
		return nil, fmt.Errorf("%w: service: %s", provisioning.ErrInvalidConfig, problem)
	}
	forMachines, err := open(s.Addr, s.TLS, machines)
	if err != nil {
		return nil, err
	}
	ports := []*port{forMachines}
	if s.PageAddr == "" {
		return ports, nil
	}
	pageTLS := s.TLS
	if isLoopback(s.PageAddr) {
		pageTLS = nil
	}
	forPeople, err := open(s.PageAddr, pageTLS, Login(s.Password, page))
	if err != nil {
		return ports, err
	}
	return append(ports, forPeople), nil
}

func isLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	return err == nil && (host == "localhost" || net.ParseIP(host).IsLoopback())
}

// port is a server with its listener.
type port struct {
	server   *http.Server
	listener net.Listener
	err      error // why serve has returned, unless the server was closed
}

func open(address string, config *tls.Config, handler http.Handler) (*port, error) {
	if config != nil && len(config.Certificates) == 0 && config.GetCertificate == nil && config.GetConfigForClient == nil {
		return nil, fmt.Errorf("%w: service: TLS has no certificate", provisioning.ErrInvalidConfig)
	}
	listener, err := net.Listen("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("service: %w", err)
	}
	server, listener := Limit(listener, handler)
	server.ReadTimeout, server.WriteTimeout = readTimeout, writeTimeout
	if config != nil {
		listener = tls.NewListener(listener, config)
	}
	return &port{listener: listener, server: server}, nil
}

func (p *port) serve() {
	if err := p.server.Serve(p.listener); !errors.Is(err, http.ErrServerClosed) {
		p.err = fmt.Errorf("service: %w", err)
	}
}
