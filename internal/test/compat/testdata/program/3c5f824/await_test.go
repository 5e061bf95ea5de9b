// This file helps the tests that run in real time.

package compat

import (
	"errors"
	"io/fs"
	"os"
	"testing"
	"time"
)

// patience is how long a step may take on a busy machine.
const patience = 40 * time.Second

func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("gave up waiting until", what)
		}
	}
}

// readIfExists returns "" for a file that another process has yet to write.
func readIfExists(t *testing.T, name string) string {
	text, err := os.ReadFile(name)
	if !errors.Is(err, fs.ErrNotExist) {
		must(t, err)
	}
	return string(text)
}
