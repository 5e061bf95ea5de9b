// This file checks the leases of contrib/command, and the protocol that users' programs speak.

package compat

import (
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	p "github.com/swactor/provisioning"
	command "github.com/swactor/provisioning/contrib/command"
)

//go:embed cloud.sh
var cloudScript string

var scripted = account{
	spec: p.LogicalNodeSpec{Shape: p.NodeShape{Image: "v1 é", InstanceType: "large", Region: "north", Zone: "a", Interruptible: true, DiskGB: 40}},
	open: func(t *testing.T, dir string) provider {
		backend, err := command.New(command.Config{Command: []string{"sh", "-c", cloudScript, "cloud.sh", dir}, Get: true, ListGap: time.Millisecond,
			Reads: []string{"image", "instanceType", "region", "zone", "interruptible", "diskGB"}, Secret: []byte(accountSecret)})
		must(t, err)
		return backend
	},
	// The marks are all that create has received: its variables and its input.
	marks: func(t *testing.T, dir string) map[string]any {
		files, err := filepath.Glob(filepath.Join(dir, "vm*", "*"))
		must(t, err)
		marks := map[string]any{}
		for _, file := range files {
			id, name := filepath.Base(filepath.Dir(file)), filepath.Base(file)
			var value any = string(read(t, file))
			if name == "MACHINE_SHAPE" { // it may gain fields
				must(t, json.Unmarshal(read(t, file), &value))
			}
			if marks[id] == nil {
				marks[id] = object{}
			}
			marks[id].(object)[name] = value
		}
		return marks
	},
}

// protocol returns how a build calls a program, and what it makes of the answers.
func protocol(t *testing.T) map[string]any {
	all, key := map[string]any{}, accountKeys[0]
	with := func(file, text string) (backend provider, dir string) {
		dir = t.TempDir()
		must(t, os.WriteFile(filepath.Join(dir, file), []byte(text), 0o600))
		return scripted.open(t, dir), dir
	}
	create := p.CreateLeaseRequest{Key: key, Spec: scripted.spec, SlotAttempt: 1, Now: time.Now()}

	for status, classes := range map[int][]error{110: {p.ErrRejected}, 111: {p.ErrRejected, p.ErrCapacity}, 112: {p.ErrRejected, p.ErrQuota},
		113: {p.ErrRejected, p.ErrInvalidSpec}, 114: {p.ErrThrottled}} {
		backend, _ := with("status", fmt.Sprint(status))
		_, err := backend.CreateLease(t.Context(), create)
		for _, class := range classes {
			if !errors.Is(err, class) {
				t.Errorf("status %d gives the error %v, want %v", status, err, class)
			}
		}
	}

	// These machines have all eight fields, or only the required ones.
	backend, _ := with("list", fmt.Sprintf(`[
		{"id": 12345678901234567890, "label": %q, "address": "a.invalid", "port": 2222, "dead": false, "silent": true, "createdAt": "2026-01-02T03:04:05Z", "status": "ok"},
		{"id": "b/B", "label": %q, "dead": true}, {"id": "c", "label": %q}, {"id": "foreign", "label": null}]`,
		key.Label(), accountKeys[1].Label(), accountKeys[2].Label()))
	for m, err := range backend.ListMachines(t.Context(), key.Run) {
		must(t, err)
		found, err := backend.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: m.Key, Lease: m.Lease, Now: time.Now()})
		all["listed "+string(m.Lease)] = []any{m.Key.Label(), m.Dead, m.Silent, m.CreatedAt.UTC(), found.Endpoint, errors.Is(err, p.ErrLeaseLost)}
	}
	if len(all) != len(accountKeys) {
		t.Fatalf("%d machines are listed, want %d", len(all), len(accountKeys))
	}

	// The list lacks this machine, so its life needs all four words.
	backend, dir := with("list", "[]")
	created, err := backend.CreateLease(t.Context(), create)
	must(t, err)
	found, err := backend.LookupEndpoint(t.Context(), p.LookupEndpointRequest{Key: key, Lease: created.Lease, Now: time.Now()})
	must(t, errors.Join(err, backend.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: key, Lease: created.Lease, Now: time.Now()})))
	all["found by get"] = found.Endpoint
	for call := range strings.Lines(string(read(t, filepath.Join(dir, "calls")))) { // their order and number are open
		all["call "+strings.TrimSpace(call)] = true
	}
	return all
}

func TestWriteCommand(t *testing.T) {
	scripted.write(t)
	save(t, "protocol.json", protocol(t))
}

func TestReadCommand(t *testing.T) {
	scripted.read(t)
	t.Run("protocol", func(t *testing.T) { sameAsSaved(t, "protocol.json", protocol(t)) })
}
