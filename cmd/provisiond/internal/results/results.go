// Package results reads and writes results.json, which has the last result of each task.
//
// The store has these results too. But suppose that a backup is made while a task runs, and is restored after the task has
// ended. That store would rent the machines again. The file is no part of a backup, so it still knows better.
package results

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"sync"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
	"github.com/swactor/provisioning/members"
)

// ErrUnreadable says that the file is there, and cannot be used.
var ErrUnreadable = errors.New("the results of the tasks cannot be read")

// ByGroup has results that are Over.
type ByGroup map[provisioning.NodeGroupID]members.Result

// stored is the content of the file. Later releases have to read it.
type stored struct {
	Run   provisioning.RunID `json:"run"`
	Tasks ByGroup            `json:"tasks"`
}

func pathOf(file *config.File) string { return filepath.Join(file.State, statedir.Results) }

// Read returns the results of the run of a file. It returns none if the file has no task. The error wraps [ErrUnreadable].
func Read(file *config.File) (ByGroup, error) {
	if !file.HasTasks() {
		return nil, nil
	}
	var content stored
	text, err := config.ReadSmall(pathOf(file))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	if err = json.Unmarshal(text, &content); err == nil {
		err = content.check()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: %s is damaged: %w; delete it, which runs no task again unless the store comes from an older backup",
			ErrUnreadable, pathOf(file), err)
	}
	if content.Run != file.Run {
		return nil, nil
	}
	return content.Tasks, nil
}

func (s *stored) check() error {
	if s.Run == "" || len(s.Tasks) == 0 {
		return errors.New("it lacks the run or the tasks")
	}
	for _, r := range s.Tasks {
		isOver, namesItsRun := r.Over || r.Ended, r.Version != "" && !r.Began.IsZero()
		if !isOver || !namesItsRun {
			return errors.New("a result is incomplete")
		}
	}
	return nil
}

// Writer adds results to the file of one run. The zero value is ready, and it is safe for concurrent use.
type Writer struct {
	mu      sync.Mutex
	written ByGroup
}

// Add replaces the results of some groups, and keeps those of the others. It touches the disk only if one is new.
func (w *Writer) Add(file *config.File, over ByGroup) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var hasNews bool
	for id, r := range over {
		was := w.written[id]
		isWritten := r.Version == was.Version && r.Began.Equal(was.Began) && r.Ended == was.Ended
		hasNews = hasNews || !isWritten
	}
	if !hasNews {
		return nil
	}
	earlier, err := Read(file)
	if err != nil {
		return err
	}
	all := ByGroup{}
	maps.Copy(all, earlier)
	maps.Copy(all, over)
	text, err := json.MarshalIndent(stored{file.Run, all}, "", "  ")
	if err == nil {
		err = statedir.Replace(pathOf(file), append(text, '\n'))
	}
	if err == nil {
		w.written = all
	}
	return err
}
