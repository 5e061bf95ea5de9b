// This file keeps the directory of one machine, and starts and ends its processes.

package localmachine

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

//go:embed machine.sh
var machineScript string

// The files of a machine. Running machines depend on these names.
const (
	bootFile    = "boot"     // its script; the machine ends once this file is gone
	markFile    = "mark"     // the number that its processes have as their limit on file locks
	consoleFile = "console"  // the output of the script
	perBootDir  = "per-boot" // the programs that run when the machine starts after a stop
)

// minMark is far above any limit that somebody would choose.
const minMark = math.MaxInt / 2

// machine is a directory. While it runs, its first process holds a lock on the directory. So
// no process ID is stored that could later be that of a stranger.
type machine struct{ dir string }

func (m machine) path(file string) string { return filepath.Join(m.dir, file) }

func (m machine) boot(script string, env []string) error {
	dir, err := os.Open(m.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	mark := strconv.Itoa(minMark + rand.IntN(minMark))
	if err := errors.Join(lock(dir), os.MkdirAll(m.path(perBootDir), 0o700),
		os.WriteFile(m.path(markFile), []byte(mark), 0o600), os.WriteFile(m.path(bootFile), []byte(script), 0o600)); err != nil {
		return err
	}
	console, err := os.OpenFile(m.path(consoleFile), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer console.Close()
	first := exec.Command("sh", "-c", machineScript, "localmachine", "run", mark)
	first.Dir, first.Stdout, first.Stderr, first.ExtraFiles, first.SysProcAttr = m.dir, console, console, []*os.File{dir}, ownSession()
	first.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=" + m.dir, "PHONEHOME=" + m.path("home"),
		"PHONEHOME_PER_BOOT=" + m.path(perBootDir), "PHONEHOME_CONSOLE=" + m.path(consoleFile)}, env...)
	if err := first.Start(); err != nil {
		return err
	}
	go first.Wait() // it always ends by a signal
	return nil
}

func (m machine) runs() (bool, error) {
	dir, err := os.Open(m.dir)
	if isAbsent(err) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer dir.Close()
	return isLocked(dir)
}

// switchOff makes the machine kill its processes within a second.
func (m machine) switchOff() error {
	if err := os.Remove(m.path(bootFile)); !isAbsent(err) {
		return err
	}
	return nil
}

// remove deletes a machine that does not run.
func (m machine) remove(ctx context.Context) error {
	if err := m.sweep(ctx); err != nil {
		return err
	}
	if err := os.RemoveAll(m.dir); err == nil || isAbsent(err) {
		return nil
	}
	// Jobs leave directories without write permission, such as Go's module cache.
	err := filepath.WalkDir(m.dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() {
			return err
		}
		return os.Chmod(path, 0o700)
	})
	return errors.Join(err, os.RemoveAll(m.dir))
}

// sweep kills the processes that are left if the first process was killed before it could.
func (m machine) sweep(ctx context.Context) error {
	text, err := os.ReadFile(m.path(markFile))
	if err != nil && !isAbsent(err) {
		return err
	}
	if mark, err := strconv.Atoi(string(text)); err != nil || mark < minMark {
		return nil // it never booted, or is from a release without marks
	}
	if out, err := exec.CommandContext(ctx, "sh", "-c", machineScript, "localmachine", "sweep", string(text)).CombinedOutput(); err != nil {
		return fmt.Errorf("localmachine: ending the processes of %s: %w: %s", m.dir, err, out)
	}
	return nil
}
