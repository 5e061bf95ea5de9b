//go:build linux

// This file is a provider that costs nothing.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"sync"
	"time"
)

// callCloud is the program of the provider "command".
func callCloud(address, verb string) error {
	query := url.Values{"id": {os.Getenv("MACHINE_ID")}, "label": {os.Getenv("MACHINE_LABEL")}}
	response, err := http.Post(address+"/"+verb+"?"+query.Encode(), "text/plain", os.Stdin)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return errors.New(response.Status)
	}
	_, err = io.Copy(os.Stdout, response.Body)
	return err
}

// fault is what happens to the first create.
type fault string

const (
	lostAnswer fault = "lost-answer" // it fails, but makes its machine
	noMachine  fault = "no-machine"  // it fails, and makes none
	noBoot     fault = "no-boot"     // its machine never reports
	dies       fault = "dies"        // its machine dies as soon as it works, and is listed as dead
)

var faults = []fault{lostAnswer, noMachine, noBoot, dies}

type cloud struct {
	fleet      *fleet
	createTime time.Duration

	mu       sync.Mutex
	fault    fault // until it has happened
	machines map[string]*machine
	made     int
}

func (c *cloud) handler(ctx context.Context) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/create", func(w http.ResponseWriter, r *http.Request) { c.create(ctx, w, r) })
	mux.HandleFunc("/list", func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, c.list()) })
	mux.HandleFunc("/destroy", c.destroy)
	return mux
}

var credentialLine = regexp.MustCompile(`(?m)^credential=(\S+)`)

// create starts a machine that runs until it is destroyed, or ctx ends.
func (c *cloud) create(ctx context.Context, w http.ResponseWriter, r *http.Request) {
	userData, err := io.ReadAll(r.Body)
	credential := credentialLine.FindSubmatch(userData)
	if err != nil || credential == nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	sleep(ctx, c.createTime)
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &machine{fleet: c.fleet, fault: c.fault, label: r.FormValue("label"), credential: string(credential[1])}
	if c.fault = ""; m.fault == lostAnswer || m.fault == noMachine {
		w.WriteHeader(http.StatusBadGateway)
	}
	if m.fault == noMachine {
		return
	}
	c.made++
	m.id = fmt.Sprint("m", c.made)
	ctx, m.switchOff = context.WithCancel(ctx)
	if c.machines[m.id] = m; m.fault != noBoot {
		go m.run(ctx)
	}
	fmt.Fprint(w, m.id)
}

type listedMachine struct {
	ID      string `json:"id"`
	Label   string `json:"label"`
	Address string `json:"address"` // nothing connects to it
	Dead    bool   `json:"dead,omitempty"`
}

func (c *cloud) list() []listedMachine {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]listedMachine, 0, len(c.machines))
	for _, m := range c.machines {
		all = append(all, listedMachine{m.id, m.label, "127.0.0.1", m.dead.Load()})
	}
	return all
}

func (c *cloud) destroy(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := c.machines[r.FormValue("id")]
	if m == nil {
		w.WriteHeader(http.StatusNotFound)
		return
	}
	m.switchOff()
	delete(c.machines, m.id)
}

// created counts all machines so far.
func (c *cloud) created() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.made
}

// billed counts the machines that exist.
func (c *cloud) billed() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.machines)
}

func writeJSON(w http.ResponseWriter, value any) {
	_ = json.NewEncoder(w).Encode(value) // it fails only if the service has hung up
}
