//go:build linux

package statedirs

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// buildDir holds the checkout's provisiond while the tests run.
var buildDir string

func TestMain(m *testing.M) {
	// The tests mostly wait for machines, so more of them can run than a small computer has cores.
	err := flag.Set("test.parallel", "8")
	if err == nil {
		buildDir, err = os.MkdirTemp("", "provisiond")
	}
	status := 1
	if err == nil {
		status = m.Run()
		err = os.RemoveAll(buildDir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		status = 1
	}
	os.Exit(status)
}

// buildCheckout returns the path of the checkout's provisiond.
var buildCheckout = sync.OnceValues(func() (string, error) {
	program := filepath.Join(buildDir, "provisiond")
	if out, err := exec.Command("go", "build", "-C", "../../../../cmd/provisiond", "-o", program, ".").CombinedOutput(); err != nil {
		return "", fmt.Errorf("building provisiond: %w\n%s", err, out)
	}
	return program, nil
})

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// readIfExists returns "" for a file that is missing.
func readIfExists(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if !errors.Is(err, fs.ErrNotExist) {
		must(t, err)
	}
	return string(text)
}
