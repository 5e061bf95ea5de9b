package shapefile

import (
	"bytes"

	"github.com/swactor/provisioning"
)

// Watcher detects changes of a file.
//
// It compares the content, so it does not matter how an editor replaces the
// file. New content counts only if two reads in a row return it. An editor may
// write a file in several steps, and the first half of a YAML file is often
// valid: it would destroy machines.
type Watcher struct {
	path string
	// settled is the content that was last parsed. fresh is the content of the
	// last read, or nil if that failed; complaint is the error.
	settled, fresh []byte
	complaint      string
}

// Watch reads a file and returns a watcher for it. Errors are those of [Read].
func Watch(path string) (*Watcher, []provisioning.NodeGroupSpec, error) {
	text, err := readFile(path)
	if err != nil {
		return nil, nil, err
	}
	groups, err := parse(path, text)
	return &Watcher{path: path, settled: text, fresh: text}, groups, err
}

// Look reads the file. If it has changed, Look returns the new groups and true.
// If it has become invalid or unreadable, Look returns the error once, and
// again only after another change.
func (w *Watcher) Look() (groups []provisioning.NodeGroupSpec, changed bool, err error) {
	text, err := readFile(w.path)
	if err != nil {
		known := err.Error() == w.complaint
		w.complaint, w.fresh = err.Error(), nil
		if known {
			return nil, false, nil
		}
		return nil, false, err
	}
	back := w.complaint != "" // report a file that is readable again even if it has not changed
	stable := w.fresh != nil && bytes.Equal(text, w.fresh)
	w.fresh = text
	if !stable || bytes.Equal(text, w.settled) && !back {
		return nil, false, nil
	}
	w.complaint, w.settled = "", text
	groups, err = parse(w.path, text)
	return groups, err == nil, err
}
