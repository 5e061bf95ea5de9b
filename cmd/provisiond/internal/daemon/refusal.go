// This file remembers a reload that has failed, because the next start reads the same file.

package daemon

import (
	"bytes"
	"sync/atomic"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// lastRefusal says whether an edit has been refused. Its zero value has none, and it is safe for concurrent use.
type lastRefusal struct {
	inForce atomic.Pointer[config.File] // the file that has stayed in force, or nil
}

// note takes the outcome of a reload. A failure that has left the file on disk as it is in force is no danger to a start.
func (l *lastRefusal) note(inForce *config.File, err error) {
	if err == nil || isOnDisk(inForce) {
		l.inForce.Store(nil)
		return
	}
	l.inForce.Store(inForce)
}

// review forgets the refusal once the edit has been undone, which needs no reload.
func (l *lastRefusal) review() {
	if file := l.inForce.Load(); file != nil && isOnDisk(file) {
		l.inForce.CompareAndSwap(file, nil)
	}
}

// warnings returns a sentence for the page, or none. It does not quote the error, whose cause may be over.
func (l *lastRefusal) warnings() []string {
	if l.inForce.Load() == nil {
		return nil
	}
	return []string{`The edited file is not in force, and a restart may fail on it. Undo the edit, or correct what "provisiond reload" objects to`}
}

// isOnDisk reports whether the path of a file can be read, and still has its text.
func isOnDisk(file *config.File) bool {
	text, err := config.ReadSmall(file.Path)
	return err == nil && bytes.Equal(text, file.Text)
}
