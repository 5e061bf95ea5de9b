// This file chooses the state directory of a file.

package config

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/swactor/provisioning/cmd/provisiond/internal/statedir"
)

// stateDir takes the value of the key "state", and the directory and the path of the file.
func stateDir(written, dir, path string) string {
	ofSystemd, _, _ := strings.Cut(os.Getenv("STATE_DIRECTORY"), ":")
	if ofSystemd == "" && filepath.Join(dir, filepath.Base(path)) == SystemFile {
		ofSystemd = systemState // a command in a shell lacks the variables of the unit, and has to find its socket
	}
	if named := cmp.Or(written, ofSystemd); named != "" {
		return beside(dir, named)
	}
	return defaultState(stateBeside(dir, path))
}

// stateBeside returns NAME.state for NAME.yaml.
func stateBeside(dir, path string) string {
	name := filepath.Base(path)
	return filepath.Join(dir, strings.TrimSuffix(name, filepath.Ext(name))+".state")
}

// defaultState leaves a directory where it is, and puts a new one where "git clean" cannot delete it. If two are in use, the
// visible one wins, because somebody has put it there, as in a restore.
func defaultState(visible string) string {
	shelves := statedir.Shelves(visible)
	places := []string{visible}
	for _, shelf := range shelves {
		places = append(places, shelf.State)
	}
	for _, isChosen := range []func(string) bool{statedir.IsInUse, isOccupied} {
		if i := slices.IndexFunc(places, isChosen); i >= 0 {
			return places[i]
		}
	}
	if len(shelves) > 0 && mayWriteInto(shelves[0].GitDir) == nil {
		return shelves[0].State
	}
	return visible
}

// isOccupied also counts a link to a disk that is not mounted.
func isOccupied(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Shelves returns the places of the file's state directory in the repositories around it, whether it uses one or not.
// A File that only names a state directory, and was not read, has none.
func (f *File) Shelves() []statedir.Shelf {
	if f.source == nil {
		return nil
	}
	return statedir.Shelves(stateBeside(f.Dir(), f.Path))
}

// hiddenState warns of an outdated store that would come back into use if "git clean" deleted the present one.
func (w *warner) hiddenState() {
	if slices.Contains(w.source.doc.Keys(""), "state") {
		return
	}
	for _, shelf := range w.Shelves() {
		if shelf.State != w.State && statedir.IsInUse(shelf.State) {
			w.warn("state", "is %s, but the file has a second state directory in %s; delete the one that is out of date", w.State, shelf.State)
		}
	}
}
