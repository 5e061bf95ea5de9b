// This file says what is billed when the page cannot: while the service is stopped, or its store lacks machines.

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
	"github.com/swactor/provisioning/cmd/provisiond/internal/display"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleet"
	"github.com/swactor/provisioning/cmd/provisiond/internal/progress"
	"github.com/swactor/provisioning/cmd/provisiond/internal/storage"
)

// showStatusOrStore is the command status. It fails for a stopped service even after it has printed the
// list, because scripts ask it whether the service runs.
func showStatusOrStore(ctx context.Context, in *invocation) error {
	if in.json {
		in.out = display.EscapeJSON(in.out)
	}
	err := showStatus(ctx, in)
	if !errors.Is(err, control.ErrNotRunning) {
		return err
	}
	if storeErr := in.showStored(ctx); storeErr != nil {
		return fmt.Errorf("%w\nIts store cannot be read either: %w", err, storeErr)
	}
	return err
}

func (in *invocation) showStored(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, control.StatusTimeout)
	defer cancel()
	file, err := in.service().File(ctx)
	if err != nil {
		return err
	}
	if !in.json {
		defer func() {
			for _, f := range storage.TryoutFindings(ctx, file.State) {
				fmt.Fprintln(in.out, "!", f.Err)
			}
		}()
	}
	all, err := storage.Read(ctx, file)
	if errors.Is(err, fs.ErrNotExist) { // it has never run
		return nil
	} else if err != nil {
		return err
	}
	billed, err := provisioning.BilledInStore(ctx, all)
	if err != nil {
		return err
	}
	var stored progress.Report
	if file.HasTasks() { // without them, the bill is still worth printing
		stored, err = progress.ReadStored(ctx, file)
	}
	tasks, tasksErr := taskList(stored.Tasks()), err
	if in.json {
		encoder := json.NewEncoder(in.out)
		encoder.SetIndent("", "  ")
		return errors.Join(tasksErr, encoder.Encode(struct {
			Billed []provisioning.BilledSlot `json:"billed"`
			Tasks  taskList                  `json:"tasks,omitempty"`
		}{append([]provisioning.BilledSlot{}, billed...), tasks}))
	}
	run := file.Run
	if len(all) > 0 { // a first start that has failed leaves an empty store
		if run, err = fleet.RunOf(ctx, all); err != nil {
			return err
		}
	}
	fmt.Fprintf(in.out, "%s: stopped. %s billed, according to the store.\n", run, display.MachinesAre(len(billed)))
	for _, slot := range billed {
		fmt.Fprintln(in.out, " ", display.Printable(slot.String()))
	}
	var hasOpenRun bool
	for i, task := range tasks {
		if task.State == progress.Waiting && !task.Result.Began.IsZero() {
			tasks[i].State = "unknown" // its commands may well be running
			hasOpenRun = true
		}
	}
	err = errors.Join(tasksErr, tasks.print(in.out))
	if hasOpenRun {
		fmt.Fprintln(in.out, "A task may have gone on since the service stopped;", in.howToResume(file))
	}
	return err
}

func (in *invocation) howToResume(file *config.File) string {
	command := "run -until-done"
	if file.CheckEnds() != nil {
		command = "run"
	}
	return in.commandLine(command) + " fetches the rest of its output, and its result"
}

// countUnknown returns the count for the headline of a service whose store lacks machines, such as "0 known and
// 2 unknown machines are". It returns "" for any other. cluster is the page's status.json.
//
// While the service has paused itself, the operator has to decide about those machines, so the providers are asked now.
func (in *invocation) countUnknown(ctx context.Context, cluster json.RawMessage) (string, error) {
	var view struct {
		Status struct {
			PauseReason                           string
			Hold                                  provisioning.Hold
			Billed, Forgotten, Orphans, Strangers int
		}
	}
	if err := json.Unmarshal(cluster, &view); err != nil {
		return "", err
	}
	s := view.Status
	c := control.Census{Known: max(0, s.Billed-s.Orphans), Unknown: s.Forgotten + s.Orphans + s.Strangers}
	var err error
	if s.PauseReason != "" && (s.Hold == "" || c.Unknown > 0) {
		err = in.service().Get(ctx, "/census.json", &c)
	} else if c.Unknown == 0 {
		return "", nil
	}
	if control.IsRefused(err) { // the status says why a provider does not list
		return fmt.Sprintf("%d known and perhaps some unknown machines are", s.Billed), nil
	}
	return fmt.Sprintf("%d known and %d unknown machines are", c.Known, c.Unknown), err
}
