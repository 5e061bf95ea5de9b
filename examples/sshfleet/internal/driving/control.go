package driving

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/swactor/provisioning"
)

// Commands talk to a running controller with HTTP over a Unix socket, which only
// the owner of the directory can open.

// Fleet is the state of a fleet.
type Fleet struct {
	Status provisioning.Status
	// FileProblem is why the shape file is refused. The previous shape then stays
	// in effect.
	FileProblem string
	Slots       []Slot
}

// Slot is the state of a slot.
type Slot struct {
	Node     provisioning.LogicalNodeID
	Attempt  provisioning.NodeAttemptID // 0 before the first one
	Text     string                     // what it does and why
	Image    string
	Lease    provisioning.ProviderLeaseID
	Endpoint *provisioning.SSHEndpoint
	Agent    provisioning.SwactorID
}

// ErrNoController: no controller is running in this directory.
var ErrNoController = errors.New("fleet: no controller is running in this directory")

// Look returns the state of the fleet in a directory. Like the functions below, it
// returns [ErrNoController] if no controller is running.
func Look(ctx context.Context, dir string) (f Fleet, err error) {
	err = ask(ctx, dir, "fleet", nil, &f)
	return f, err
}

// LookAt returns the state of one slot.
func LookAt(ctx context.Context, dir, node string) (Slot, error) {
	f, err := Look(ctx, dir)
	if err != nil {
		return Slot{}, err
	}
	for _, slot := range f.Slots {
		if string(slot.Node) == node {
			return slot, nil
		}
	}
	return Slot{}, fmt.Errorf("fleet: no slot %q", node)
}

// PlanUpdate returns what would change if the shape had these groups.
func PlanUpdate(ctx context.Context, dir string, groups []provisioning.NodeGroupSpec) (p provisioning.UpdatePlan, err error) {
	err = ask(ctx, dir, "plan", groups, &p)
	return p, err
}

// Resume ends the wait of a store that was restored or moved; see [provisioning.Hold].
func Resume(ctx context.Context, dir string) error { return ask(ctx, dir, "resume", nil, new(any)) }

// maxSocketPath is the maximum length of a socket path on both Linux and macOS.
const maxSocketPath = 103

func socket(dir string) string { return filepath.Join(dir, "control.sock") }

func ask(ctx context.Context, dir, command string, question, result any) error {
	body, err := json.Marshal(question)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://controller/"+command, bytes.NewReader(body))
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket(dir))
	}}}
	response, err := client.Do(request)
	switch {
	// A killed controller leaves its socket behind. An exiting one closes the
	// connection.
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET),
		errors.Is(err, syscall.EPIPE), errors.Is(err, io.EOF):
		return ErrNoController
	case err != nil:
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return errors.New(strings.TrimSpace(string(text)))
	}
	return json.Unmarshal(text, result)
}

// listen opens the control socket of a directory. The caller must hold the store:
// an existing socket is that of a killed controller.
func listen(dir string) (net.Listener, error) {
	path := socket(dir)
	if len(path) > maxSocketPath {
		return nil, fmt.Errorf("fleet: the path of the control socket is longer than %d bytes: %s", maxSocketPath, path)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	listener, err := net.Listen("unix", path)
	if err != nil {
		return nil, err
	}
	return listener, os.Chmod(path, 0o600) // the directory is private too
}

// serve answers requests until the function that it returns is called. That
// function waits for running requests, but at most for closeTimeout.
func serve(listener net.Listener, handler http.Handler) (end func() error) {
	server, served := &http.Server{Handler: handler, ReadHeaderTimeout: 5 * time.Second}, make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	return func() error {
		ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
		defer cancel()
		err := server.Shutdown(ctx)
		if errors.Is(err, context.DeadlineExceeded) {
			err = server.Close()
		}
		if failed := <-served; !errors.Is(failed, http.ErrServerClosed) {
			err = errors.Join(err, failed)
		}
		return err
	}
}

// commands answers the requests of ask.
func (ctl *Controller) commands() http.Handler {
	mux := http.NewServeMux()
	handle := func(command string, do func(r *http.Request) (any, error)) {
		mux.HandleFunc("POST /"+command, func(w http.ResponseWriter, r *http.Request) {
			value, err := do(r)
			text, jsonErr := json.Marshal(value)
			if err = errors.Join(err, jsonErr); err != nil {
				http.Error(w, err.Error(), http.StatusUnprocessableEntity)
				return
			}
			w.Write(text) // fails only if the client has gone
		})
	}
	handle("fleet", func(*http.Request) (any, error) { return ctl.fleet(), nil })
	handle("plan", func(r *http.Request) (any, error) {
		var shape provisioning.ClusterShape
		if err := json.NewDecoder(r.Body).Decode(&shape.Groups); err != nil {
			return nil, err
		}
		return ctl.Host.PlanUpdate(shape)
	})
	handle("resume", func(r *http.Request) (any, error) {
		return nil, errors.Join(ctl.Host.Claim(r.Context()), ctl.Host.Resume(r.Context()))
	})
	handle("teardown", func(*http.Request) (any, error) {
		ctl.once.Do(func() { close(ctl.teardowns) })
		return nil, nil
	})
	return mux
}

func (ctl *Controller) fleet() Fleet {
	f := Fleet{Status: ctl.Host.Status(), FileProblem: *ctl.problem.Load()}
	observed := ctl.Host.Snapshot()
	for _, e := range ctl.Host.Slots() {
		slot := Slot{Node: e.Node, Attempt: e.Attempt, Text: e.String(), Image: e.Image}
		if n, ok := observed.Node(e.Node); ok {
			slot.Lease, slot.Endpoint, slot.Agent = n.Record.Lease, n.Record.Connection, n.Record.Swactor.ID
		}
		f.Slots = append(f.Slots, slot)
	}
	return f
}
