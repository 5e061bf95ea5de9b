//go:build linux

// This file stands between the machines and the service. It plays the tapes of a fixture until the service starts. From
// then on it passes each request on, and notes the answers on new tapes.

package statedirs

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning/phonehome"
)

// homeHost is in the URL of the recorded files. Nothing looks it up, because the curl of a lab connects to the relay.
const homeHost = "service.localhost"

type relay struct {
	lab *lab
	// identity is read at the first request, because the service of a recording has yet to draw it.
	identity func() (identity, error)

	mu        sync.Mutex
	connected bool
	played    tapes
	heard     tapes    // since the service has started, or until then since the playback has begun
	refusals  []string // the requests that the service has not understood
	muted     string   // the token of a machine whose loop gets no answers
}

// identity lets the relay pass for the service, and call it.
type identity struct {
	server *tls.Config
	client *http.Transport
}

func newRelay(l *lab) *relay {
	r := &relay{lab: l, heard: tapes{}, identity: sync.OnceValues(l.openIdentity)}
	listener, err := net.Listen("tcp", l.host+":0")
	must(l.t, err)
	l.write("relay", listener.Addr().String()+"\n")
	serve(l.t, tls.NewListener(listener, &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		id, err := r.identity()
		if err != nil {
			l.t.Error(err)
		}
		return id.server, err
	}}), r)
	return r
}

func (l *lab) openIdentity() (identity, error) {
	home, server, err := phonehome.OpenIdentity(filepath.Join(l.state, l.identityDir), "https://"+homeHost, true, l.host)
	if err != nil {
		return identity{}, err
	}
	server.NextProtos = nil // the relay speaks only HTTP/1
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(home.CA))
	return identity{server, &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots}, MaxIdleConnsPerHost: 16,
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, l.host+homePort)
		},
	}}, nil
}

func (r *relay) lock() func() { r.mu.Lock(); return r.mu.Unlock }

func (r *relay) play(played tapes) { defer r.lock()(); r.played = played }

func (r *relay) connect() { defer r.lock()(); r.connected, r.heard = true, tapes{} }

// mute fails the reports that the loop of phonehome sends from a machine. Those of its other scripts still arrive.
func (r *relay) mute(machine string) (unmute func()) {
	defer r.lock()()
	r.muted = machine
	return func() { r.mute("") }
}

func (r *relay) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil { // the machine was switched off
		return
	}
	request.Body = io.NopCloser(bytes.NewReader(body))
	request.Header.Del("Expect") // the body has arrived
	token, _, _ := strings.Cut(strings.TrimPrefix(request.Header.Get("Authorization"), "Bearer "), ".")
	c := call{machine: token, route: request.URL.RequestURI()}
	switch {
	case request.URL.RawQuery != "": // a transfer
	case request.Header.Get("Content-Type") != "application/x-www-form-urlencoded":
		c.route += logRoute
	case string(body) == "script=1":
		c.route += scriptRoute
	default:
		c.form, _ = url.ParseQuery(string(body)) // it skips what is malformed, and the service is the judge of that
	}

	if answer, isPlayed := r.playBack(c); !isPlayed {
		r.forward(w, request, c)
	} else if c.isHeld() {
		time.Sleep(time.Second) // after any other answer than "same", the machine asks at once
	} else if answer == nil {
		w.WriteHeader(http.StatusServiceUnavailable)
	} else {
		_, _ = w.Write(answer) // the machine asks again
	}
}

func (r *relay) playBack(c call) (answer []byte, isPlayed bool) {
	defer r.lock()()
	if r.connected {
		return nil, c.route == "/" && c.machine == r.muted
	}
	r.heard.note(c, nil)
	return r.played.answer(c), true
}

func (r *relay) forward(w http.ResponseWriter, request *http.Request, c call) {
	id, _ := r.identity() // the handshake has reported the error
	answer := httptest.NewRecorder()
	(&httputil.ReverseProxy{Transport: id.client, ErrorLog: quiet, Rewrite: func(p *httputil.ProxyRequest) {
		p.SetURL(&url.URL{Scheme: "https", Host: p.In.Host})
	}}).ServeHTTP(answer, request)

	unlock := r.lock()
	switch answer.Code {
	case http.StatusOK:
		r.heard.note(c, answer.Body.Bytes())
	case http.StatusBadRequest, http.StatusNotFound, http.StatusMethodNotAllowed: // not 401, which is also the answer before the service leads
		r.refusals = append(r.refusals, fmt.Sprintf("%s %s: status %d: %s", c.route, c.form.Encode(), answer.Code, answer.Body))
	}
	unlock()
	maps.Copy(w.Header(), answer.Header())
	w.WriteHeader(answer.Code)
	_, _ = w.Write(answer.Body.Bytes()) // the machine asks again
}

// awaitEach waits until no route on which a played machine has reported has an objection.
func (r *relay) awaitEach(object func(played, heard *track) string) {
	r.lab.t.Helper()
	r.lab.awaitNoObjection(func() string {
		defer r.lock()()
		r.lab.assert(len(r.refusals) == 0, "the service understands the scripts of the release: %q", r.refusals)
		for machine, tape := range r.played {
			for route, played := range tape.Tracks {
				if len(played.Last) == 0 {
					continue
				}
				if objection := object(played, r.heard.track(machine, route)); objection != "" {
					return fmt.Sprintf("the machine %s on the route %s %s", machine, route, objection)
				}
			}
		}
		return ""
	})
}

// awaitCaughtUp waits until each played machine reports the state in which the recording has left it.
func (r *relay) awaitCaughtUp() {
	r.lab.t.Helper()
	r.awaitEach(func(played, heard *track) string {
		if maps.Equal(played.Last, heard.Last) {
			return ""
		}
		return fmt.Sprintf("reports %v, want %v", heard.Last, played.Last)
	})
}

// awaitServed waits until the service has answered each played machine so often that it would have given any order by now.
func (r *relay) awaitServed() {
	r.lab.t.Helper()
	const enough = 4
	r.awaitEach(func(_, heard *track) string {
		if heard.calls >= enough || heard.isToldToRest() {
			return ""
		}
		return fmt.Sprintf("has had %d answers, want %d", heard.calls, enough)
	})
}
