// This file counts the billed machines for the status of a service whose store lacks some.

package daemon

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"slices"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/leader"
)

// serveCensus asks the providers, because the controller counts an unknown machine only after ten minutes.
func serveCensus(t *leader.Term, w http.ResponseWriter, r *http.Request) {
	c, err := takeCensus(r.Context(), t)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
	} else if err := json.NewEncoder(w).Encode(c); err != nil {
		slog.Debug("cannot answer a command", "error", err)
	}
}

func takeCensus(ctx context.Context, t *leader.Term) (control.Census, error) {
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	onRecord, orphans := make(map[provisioning.ExternalKey]bool), t.Status().Orphans
	for _, slot := range t.Billed() {
		onRecord[slot.Key] = true
	}
	c := control.Census{Known: max(0, len(onRecord)-orphans), Unknown: orphans}
	for _, name := range slices.Sorted(maps.Keys(t.Fleet.Backends)) {
		listed, err := t.Fleet.ListMachines(ctx, name)
		if err != nil {
			return control.Census{}, err
		}
		for _, machine := range listed {
			if !onRecord[machine.Key] {
				onRecord[machine.Key] = true // two providers may list the same account
				c.Unknown++
			}
		}
	}
	return c, nil
}
