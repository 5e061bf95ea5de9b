//go:build linux

// This file starts the tools and the programs.

package documented

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const checkout = "../../../.."

// hangsAfter is far more than any program of the docs needs, even on a busy computer.
const hangsAfter = 8 * time.Minute

func absolute(t *testing.T, path string) string {
	path, err := filepath.Abs(path)
	require.NoError(t, err)
	return path
}

func writeFile(t *testing.T, path, text string) {
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

// output returns all that a command prints. Its error has that text too.
func output(command *exec.Cmd) (string, error) {
	printed, err := command.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", strings.Join(command.Args, " "), err, printed)
	}
	return string(printed), err
}

// tool returns a command of the developer's environment, such as go. Go finds the workspace from the directory, and
// needs no checksum database, because the checkout's go.sum files have the sums.
func tool(t *testing.T, dir string, words ...string) *exec.Cmd {
	command := exec.CommandContext(t.Context(), words[0], words[1:]...)
	command.Dir = dir
	command.Env = append(command.Environ(), "GOWORK=", "GOSUMDB=off")
	return command
}

func mustRun(t *testing.T, dir string, words ...string) string {
	printed, err := output(tool(t, dir, words...))
	require.NoError(t, err)
	return printed
}

// runIsolated runs a program of the docs without a network, and without the developer's variables and credentials.
func runIsolated(t *testing.T, dir string, words ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), hangsAfter)
	defer cancel()
	command := exec.CommandContext(ctx, absolute(t, "testdata/isolated.sh"), words...)
	command.Dir = dir
	command.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "AWS_EC2_METADATA_DISABLED=true"}
	return output(command)
}

// shortTempDir is like t.TempDir, whose paths are too long for provisiond's socket.
func shortTempDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "documented")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

// buildProvisiond returns the path of the program, which is alone in its directory.
func buildProvisiond(t *testing.T, repository string) string {
	program := filepath.Join(t.TempDir(), "provisiond")
	mustRun(t, filepath.Join(repository, "cmd/provisiond"), "go", "build", "-o", program, ".")
	return program
}

// exitStatus returns the status for the error of a command that has run.
func exitStatus(t *testing.T, err error) int {
	if err == nil {
		return 0
	}
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit)
	return exit.ExitCode()
}
