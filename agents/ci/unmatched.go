// This file tells people about the jobs that fit no group.

package ci

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

const (
	// warnAgainAfter is how long no job must have waited for some labels before they get another warning.
	warnAgainAfter = 24 * time.Hour
	// Anybody who can push a workflow chooses labels, so their number and their length need limits.
	maxShown      = 5
	maxRemembered = 1000
	maxLabelsText = 200
)

// warnings logs each set of labels once.
type warnings struct {
	log *slog.Logger

	mu     sync.Mutex
	seenAt map[string]time.Time // by the text of the labels
}

// note takes the unmatched jobs of a survey, and returns their description for Stats.
func (w *warnings) note(ctx context.Context, jobs []Job, now time.Time) string {
	counts := make(map[string]int)
	for _, job := range jobs {
		labels := textOf(job.Labels)
		if counts[labels]++; counts[labels] == 1 && w.isNew(labels, now) {
			cmp.Or(w.log, provisioning.LoggerFromContext(ctx)).Warn("a job fits no group, so no machine is rented for it", "job", job.ID, "labels", labels)
		}
	}
	var parts []string
	for _, labels := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d for [%s]", counts[labels], labels))
	}
	if len(parts) > maxShown {
		parts = append(parts[:maxShown], "and others")
	}
	return strings.Join(parts, "; ")
}

func textOf(labels []string) string {
	return fmt.Sprintf("%.*s", maxLabelsText, strings.Join(slices.Sorted(slices.Values(labels)), ", "))
}

func (w *warnings) isNew(labels string, now time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.seenAt == nil {
		w.seenAt = make(map[string]time.Time)
	}
	if at, seen := w.seenAt[labels]; seen && now.Sub(at) < warnAgainAfter {
		w.seenAt[labels] = now
		return false
	}
	maps.DeleteFunc(w.seenAt, func(_ string, at time.Time) bool { return now.Sub(at) >= warnAgainAfter })
	if len(w.seenAt) >= maxRemembered {
		return false
	}
	w.seenAt[labels] = now
	return true
}
