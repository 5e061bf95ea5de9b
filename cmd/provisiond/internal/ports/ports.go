// Package ports serves the three ports: one for machines, one for people and Prometheus, and a socket for commands.
// It sets their TLS and their limits, and closes them in the right order.
//
// It has no routes. Its callers pass the handlers.
package ports

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
	"syscall"
	"time"

	systemd "github.com/coreos/go-systemd/v22/daemon"

	"github.com/swactor/provisioning/cmd/provisiond/internal/access"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/service"
)

// Ports are open from before the first machine is rented until the process ends.
type Ports struct {
	Failed   chan error // gets why a port no longer serves
	Closed   chan struct{}
	Result   error        // of the service, once Closed is closed
	Arrivals atomic.Int64 // connections to the port of the machines

	// AvoidsTaken takes any free port in place of a default port that is in use, so that two jobs can run at once.
	AvoidsTaken bool
	// HomeAddr is where OpenHome listens, if the file leaves that to the service.
	HomeAddr string

	access  func() *access.Access
	servers []*http.Server // on TCP
	control *http.Server   // nil without a socket
}

// New opens no port yet. current returns the access that is in force, for each handshake.
func New(current func() *access.Access) *Ports {
	return &Ports{Failed: make(chan error, 3), Closed: make(chan struct{}), access: current}
}

// OpenHome opens the port of the machines.
func (p *Ports) OpenHome(file *config.File, handler http.Handler) error {
	home, err := p.listen(file.Home.Listen, file.HomeMayMove())
	if err != nil {
		return file.Errorf("home.listen", "%w; stop the program that has this port, which may be another provisiond, or choose another", err)
	}
	if file.HomeMayMove() {
		p.HomeAddr = home.Addr().String()
	}
	p.servers = append(p.servers, p.serve(counting{home, &p.Arrivals}, p.tlsConfig(file), handler))
	return nil
}

// OpenPage opens the port of the page, and returns its URL.
func (p *Ports) OpenPage(file *config.File, handler http.Handler) (string, error) {
	page, err := p.listen(file.Page.Listen, file.PageMayMove())
	if err != nil {
		return "", file.Errorf("page.listen", "%w; choose another port", err)
	}
	scheme, pageTLS := "http", (*tls.Config)(nil)
	switch isLocal := page.Addr().(*net.TCPAddr).IP.IsLoopback(); {
	case isLocal:
	case file.Home.TLS == config.TLSProxy:
		slog.Warn("the page has no TLS, so let only your proxy reach it", "listen", file.Page.Listen)
	default: // its password must not cross a network in the clear
		scheme, pageTLS = "https", p.tlsConfig(file)
	}
	p.servers = append(p.servers, p.serve(page, pageTLS, handler))
	return fmt.Sprintf("%s://%s/", scheme, page.Addr()), nil
}

func (p *Ports) listen(address string, mayMove bool) (net.Listener, error) {
	l, err := net.Listen("tcp", address)
	if p.AvoidsTaken && mayMove && errors.Is(err, syscall.EADDRINUSE) {
		return net.Listen("tcp", "127.0.0.1:0") // both defaults are on loopback
	}
	return l, err
}

// OpenSocket opens the socket for commands.
func (p *Ports) OpenSocket(file *config.File, handler http.Handler) error {
	socket, err := control.Listen(file.State)
	if err != nil {
		return err
	}
	p.control = p.serve(socket, nil, handler)
	return nil
}

// counting is a listener that counts its connections, also those whose handshake will fail.
type counting struct {
	net.Listener
	count *atomic.Int64
}

func (l counting) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.count.Add(1)
	}
	return conn, err
}

// tlsConfig returns nil behind a proxy. Otherwise each handshake uses the certificate that is in force.
func (p *Ports) tlsConfig(file *config.File) *tls.Config {
	if file.Home.TLS == config.TLSProxy {
		return nil
	}
	return &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) { return p.access().TLS, nil }}
}

// serve speaks plain HTTP if secure is nil.
func (p *Ports) serve(l net.Listener, secure *tls.Config, handler http.Handler) *http.Server {
	server, l := service.Limit(l, handler)
	// There is no WriteTimeout, because an enrollment may take two minutes, and a teardown hours.
	server.ReadHeaderTimeout, server.ReadTimeout, server.IdleTimeout = 10*time.Second, time.Minute, time.Minute
	server.ErrorLog = slog.NewLogLogger(slog.Default().Handler(), slog.LevelDebug) // every port scan would be a line
	if secure != nil {
		l = tls.NewListener(l, secure)
	}
	go func() { p.Failed <- server.Serve(l) }()
	return server
}

// Close lets the commands that wait for the end of the service give their answer. It frees the TCP ports first,
// because a teardown then opens one of them to give back the machine of an interrupted tryout.
func (p *Ports) Close(outcome error) {
	shutDown(time.Second, p.servers...)
	p.Result = outcome
	close(p.Closed)
	if p.control != nil {
		shutDown(5*time.Second, p.control) // without its answer, a teardown that has succeeded would report an error
	}
}

// shutDown gives the requests that are under way some time to end.
func shutDown(grace time.Duration, servers ...*http.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	for _, server := range servers {
		if server.Shutdown(ctx) != nil {
			_ = server.Close() // it only fails for a listener, and Shutdown has closed that
		}
	}
}

// NotifyReady tells systemd that the service has started.
func NotifyReady() {
	if _, err := systemd.SdNotify(false, systemd.SdNotifyReady); err != nil {
		slog.Warn("cannot notify systemd", "error", err)
	}
}
