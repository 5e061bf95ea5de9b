// This file says what is billed when the page cannot: while the service is stopped, or its store lacks machines.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"slices"
	"time"

	"github.com/swactor/provisioning"
)

// statusTimeout limits what status asks of a database or of the providers.
const statusTimeout = 15 * time.Second

// showStatusOrStore is the command status. It fails for a stopped service even after it has printed the
// list, because scripts ask it whether the service runs.
func showStatusOrStore(ctx context.Context, in *invocation) error {
	if in.json {
		in.out = escapedJSON{in.out}
	}
	err := showStatus(ctx, in)
	if !errors.Is(err, errNotRunning) {
		return err
	}
	if storeErr := in.showStored(ctx); storeErr != nil {
		return fmt.Errorf("%w\nIts store cannot be read either: %w", err, storeErr)
	}
	return err
}

func (in *invocation) showStored(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	file, err := readFile(in.path)
	if err != nil {
		return err
	}
	if !in.json {
		defer func() {
			for _, f := range trialFindings(ctx, file.State) {
				fmt.Fprintln(in.out, "!", f.err)
			}
		}()
	}
	all, err := readStore(ctx, file)
	if errors.Is(err, fs.ErrNotExist) { // it has never run
		return nil
	} else if err != nil {
		return err
	}
	billed, err := provisioning.BilledInStore(ctx, all)
	if err != nil {
		return err
	}
	if in.json {
		encoder := json.NewEncoder(in.out)
		encoder.SetIndent("", "  ")
		return encoder.Encode(map[string][]provisioning.BilledSlot{"billed": append([]provisioning.BilledSlot{}, billed...)})
	}
	run := file.Run
	if len(all) > 0 { // a first start that has failed leaves an empty store
		if run, err = runOf(ctx, all); err != nil {
			return err
		}
	}
	fmt.Fprintf(in.out, "%s: stopped. %s billed, according to the store.\n", run, machinesAre(len(billed)))
	for _, slot := range billed {
		fmt.Fprintln(in.out, " ", printable(slot.String()))
	}
	return nil
}

// census counts the billed machines by whether a slot of the store has rented them.
type census struct{ Known, Unknown int }

// serveCensus asks the providers, because the controller counts an unknown machine only after ten minutes.
func (s *daemon) serveCensus(w http.ResponseWriter, r *http.Request) {
	t := s.term.Load()
	if t == nil {
		http.Error(w, errNoLeader.Error(), http.StatusServiceUnavailable)
		return
	}
	c, err := t.takeCensus(r.Context())
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	} else if err := json.NewEncoder(w).Encode(c); err != nil {
		slog.Debug("cannot answer a command", "error", err)
	}
}

func (t *term) takeCensus(ctx context.Context) (census, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	onRecord, orphans := make(map[provisioning.ExternalKey]bool), t.Status().Orphans
	for _, slot := range t.Billed() {
		onRecord[slot.Key] = true
	}
	c := census{Known: max(0, len(onRecord)-orphans), Unknown: orphans}
	for _, name := range slices.Sorted(maps.Keys(t.backends)) {
		lister, lists := t.backends[name].(provisioning.Lister)
		if !lists {
			return census{}, provisioning.ErrNoLister
		}
		for machine, err := range lister.ListMachines(ctx, t.file.Run) {
			if err != nil {
				return census{}, err
			}
			if !onRecord[machine.Key] {
				onRecord[machine.Key] = true // two providers may list the same account
				c.Unknown++
			}
		}
	}
	return c, nil
}

// countUnknown returns the count for the headline of a service that has paused itself, such as "0 known and
// 2 unknown machines are". It returns "" for any other. cluster is the page's status.json.
func (in *invocation) countUnknown(ctx context.Context, cluster json.RawMessage) (string, error) {
	var view struct {
		Status struct {
			PauseReason string
			Billed      int
		}
	}
	if err := json.Unmarshal(cluster, &view); err != nil || view.Status.PauseReason == "" {
		return "", err
	}
	var c census
	err := in.decode(ctx, "/census.json", &c)
	if _, isRefused := errors.AsType[*refusedError](err); isRefused { // the status says why a provider does not list
		return fmt.Sprintf("%d known and perhaps some unknown machines are", view.Status.Billed), nil
	}
	return fmt.Sprintf("%d known and %d unknown machines are", c.Known, c.Unknown), err
}
