//go:build linux

// Package leftover checks that tests leave no process and no file.
package leftover

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// patience is how long processes and files may take to disappear.
const patience = 10 * time.Second

// Run runs the tests of a package with their own directory for temporary files,
// and returns the exit status. The status is not 0 if a file is left in that
// directory at the end, or a process whose program or working directory is in
// it.
func Run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "lf") // short, because it contains sockets
	if err == nil {
		err = os.Setenv("TMPDIR", dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	status := m.Run()
	left, err := awaitNothing(dir, patience)
	for _, what := range left {
		fmt.Fprintln(os.Stderr, "left over:", what)
		status = max(status, 1)
	}
	if err == nil {
		err = os.RemoveAll(dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = max(status, 1)
	}
	return status
}

// awaitNothing waits until nothing is left of a directory, or patience has
// passed. It returns what is left.
func awaitNothing(dir string, patience time.Duration) (left []string, err error) {
	for deadline := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		if left, err = find(dir); err != nil || len(left) == 0 || time.Now().After(deadline) {
			return left, err
		}
	}
}

// find lists the files in a directory, and the processes whose program or
// working directory is in it, even if that was removed. It skips links in /proc
// that cannot be read: the process has ended or belongs to another user.
func find(dir string) ([]string, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		for _, link := range []string{"exe", "cwd"} {
			place, err := os.Readlink(filepath.Join("/proc", entry.Name(), link))
			if err == nil && strings.HasPrefix(place, dir+"/") {
				files = append(files, fmt.Sprintf("process %s, whose %s is %s", entry.Name(), link, place))
			}
		}
	}
	return files, nil
}
