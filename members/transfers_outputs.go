// This file takes the outputs of a machine (M20). No lock is held while they arrive.

package members

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/supervise/outputs"
	"github.com/swactor/provisioning/members/internal/machine"
	"github.com/swactor/provisioning/members/internal/task"
)

func (tr *transfers) receiveOutputs(w http.ResponseWriter, r *http.Request, key provisioning.ExternalKey, run string) {
	if !tr.DeliversOutputs { // otherwise the machine would never start again
		confirmDelivery(w, []string{"all outputs are left out, because the group no longer has a directory for them"})
		return
	}
	tr.keeper.mu.Lock()
	m := tr.roster.findOrLook(key)
	isKnown := m != nil || slices.Contains(tr.Orphans, key) // a forgotten machine goes soon
	d := outputs.Delivery{Dir: tr.given.Task.Outputs, Group: string(tr.ID), Run: tr.runs.task.Run.DirectoryFor(run), Limit: tr.given.Task.MaxOutputs,
		IsLatest: run == tr.runs.task.Run.OutputsName(), MayBeEmpty: tr.given.Task.OutputsAreOptional}
	var report machine.Report
	if m != nil {
		report = m.Report
	}
	tr.keeper.mu.Unlock()
	index, err := strconv.Atoi(strings.TrimPrefix(string(key.Node), string(tr.ID)+"-"))
	d.Index = index
	if !isKnown || err != nil {
		http.Error(w, "the service does not know the members yet; ask again", http.StatusServiceUnavailable)
		return
	}

	d.Collection = tr.collectionOf(r.URL.Query(), &report)
	receipt, err := outputs.Receive(w, r, d)
	isCut := errors.Is(err, outputs.ErrCut)
	tr.keeper.mu.Lock()
	if m != nil {
		m.Tries.NoteDelivery(isCut)
		if err == nil {
			m.Tries.NoteArrival(tr.Now)
		}
	}
	tr.keeper.mu.Unlock()
	switch {
	case isCut:
		http.Error(w, "the outputs have not arrived whole", http.StatusBadRequest)
	case err != nil:
		tr.log().Error("the outputs of a machine cannot be kept, so it stays and sends them again", "node", key.Node, "error", err, "run", key.Run)
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	default:
		if err := tr.noteArrival(r.Context(), key, d, receipt); err != nil {
			tr.log().Warn("the arrival of the outputs of a machine cannot be stored, so it delivers again", "node", key.Node, "error", err, "run", key.Run)
			http.Error(w, "the store has yet to learn what has arrived; send the outputs again", http.StatusServiceUnavailable)
			return
		}
		if tr.lacksCollection(d) && report.TakesOptions { // it began before it had the patterns
			http.Error(w, "the collected files are missing; send them too", http.StatusServiceUnavailable)
			return
		}
		confirmDelivery(w, slices.Concat(receipt.LeftOut, receipt.Leftovers))
	}
}

// collectionOf returns nil for a delivery that names no working directory.
func (tr *transfers) collectionOf(query url.Values, r *machine.Report) *outputs.Collection {
	workDir := query.Get("work")
	if workDir == "" {
		return nil
	}
	c := &outputs.Collection{Patterns: tr.Collect, WorkDir: workDir, HasChangeTimes: query.Has("times")}
	if at, err := strconv.ParseInt(query.Get("reused"), 10, 64); err == nil { // a first run sends none, nor does an older script
		c.ReusedAt = time.Unix(at, 0)
	}
	if tr.Own != nil && r.Release.RunDigest == tr.Own.RunDigest { // an earlier run had other files
		c.Shipped = tr.Own.Archive.Sums()
	}
	return c
}

func (tr *transfers) lacksCollection(d outputs.Delivery) bool {
	return len(tr.Collect) > 0 && d.Collection == nil
}

// storePatience is how long the answer to a delivery waits for the store. It is nearly as long as a machine waits, because a
// refusal may have gigabytes sent again.
const storePatience = 4 * time.Minute

// inspect logs what a delivery lacks. yield is what the run had before.
func (tr *transfers) inspect(key provisioning.ExternalKey, d outputs.Delivery, receipt outputs.Receipt, yield task.Yield) (task.Arrival, error) {
	dir := outputs.RunDir(d.Dir, d.Group, d.Run)
	if isFirstArrival := yield == ""; !isFirstArrival { // otherwise other slots may have delivered unnoticed, as before a restore
		dir = filepath.Join(dir, strconv.Itoa(d.Index))
	}
	hasFile, err := outputs.HasFile(dir)
	if err != nil {
		return task.Arrival{}, err
	}
	gaps, err := outputs.Gaps(d)
	if err != nil {
		return task.Arrival{}, err
	}
	if tr.lacksCollection(d) {
		gaps = append(gaps, "nothing was collected, as when the machine has the script of an earlier release")
	}
	a := task.Arrival{Missing: strings.Join(slices.Concat(receipt.Leftovers, receipt.LeftOut, gaps), "; "), HasLoss: receipt.HasLoss, Yield: task.NoFile}
	if hasFile {
		a.Yield = task.SomeFiles
	}
	if len(receipt.LeftOut)+len(receipt.Leftovers) > 0 {
		tr.log().Warn("some outputs of a machine are left out, or older than their run", "node", key.Node, "reasons", a.Missing, "run", key.Run)
	} else if a.Missing != "" { // which is usual after a failed try
		tr.log().Info("some outputs of a machine are missing", "node", key.Node, "reasons", a.Missing, "run", key.Run)
	}
	return a, nil
}

// noteArrival puts what a delivery has brought into the memo of its run. After an error, a restart could lose that.
func (tr *transfers) noteArrival(ctx context.Context, key provisioning.ExternalKey, d outputs.Delivery, receipt outputs.Receipt) error {
	tr.keeper.mu.Lock()
	c := tr.controller
	yield := tr.runs.task.Run.Yield
	tr.keeper.mu.Unlock()
	arrival, err := tr.inspect(key, d, receipt, yield)
	if err != nil {
		return fmt.Errorf("what has arrived cannot be read: %w", err)
	}

	// A delivery may outlast this tenant, and an action finds its successor.
	isOfRun := func(present *tenant) bool { return present.IsFinite && present.runs.task.Run.OutputsName() == d.Run }
	a := action{
		admit: func(*tenant) error { return nil },
		apply: func(present *tenant) error {
			if isOfRun(present) {
				present.runs.task.Run.NoteArrival(d.Index, arrival)
				present.keeper.noteChange()
			}
			return nil
		},
		isStored: func(present *tenant) bool { return !isOfRun(present) || present.runs.task.IsArrivalStored(d.Index) },
	}
	ctx, cancel := context.WithTimeout(ctx, storePatience)
	defer cancel()
	return a.run(ctx, c, tr.ID, nil)
}

func confirmDelivery(w http.ResponseWriter, notes []string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, strings.Join(append([]string{"# delivered"}, notes...), "\n")+"\n") // without it, the machine delivers again
}
