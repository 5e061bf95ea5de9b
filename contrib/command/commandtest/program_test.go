//go:build unix

package commandtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	commandprovisioning "github.com/swactor/provisioning/contrib/command"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// checkWith checks testdata/dir.sh after a case of sh, such as "list) exit ;;". It returns what
// the check has said, and how many machines are left.
func checkWith(ctx context.Context, t *testing.T, mistake, dir string, logged func(string)) (left int, err error) {
	cloud := t.TempDir()
	bin, err := filepath.Abs("../testdata/bin")
	require.NoError(t, err)
	err = checkProgram(ctx, Program{Tool: "cloud", Patience: 200 * time.Millisecond, Config: commandprovisioning.Config{
		Command: []string{"/bin/sh", "-c", "case $1 in " + mistake + "\nesac\n" + `exec ../testdata/dir.sh "$1"`, "sh"},
		Env:     []string{"CLOUD=" + cloud, "BIN=" + bin, "PATH=" + bin + ":" + os.Getenv("PATH")},
		Get:     true, Secret: make(sshboot.Secret, 32), Settle: 200 * time.Millisecond, ListGap: time.Millisecond,
	}}, dir, func(format string, args ...any) { logged(fmt.Sprintf(format, args...)) })
	machines, _ := filepath.Glob(cloud + "/[^.]*")
	return len(machines), err
}

func TestCheckProgram(t *testing.T) {
	// rewrite passes the list through sed.
	rewrite := func(script string) string { return `list) cloud show | sed '` + script + `'; exit ;;` }
	for name, c := range map[string]struct {
		mistake, finding, instead, warning, waits string
		left                                      int
	}{
		"none":               {},
		"JSON lines":         {mistake: rewrite(`s/[][]//g`), finding: "it printed nothing", instead: "print one array"},
		"empty after errors": {mistake: `list) cloud show || echo []; exit ;;`, finding: "list succeeds although cloud fails", instead: "pipefail"},
		"get hides errors":   {mistake: `get) cloud show "$MACHINE_ID" || echo []; exit ;;`, finding: "get succeeds although", instead: "fail after any other error"},
		"create goes on":     {mistake: `create) cloud new "$MACHINE_LABEL" || echo 7; exit ;;`, finding: "create succeeds although", instead: "pipefail"},
		"always sold out":    {mistake: `create) cloud new "$MACHINE_LABEL" || exit 111; exit ;;`, finding: "create promises that no machine exists", instead: "with 1 otherwise"},
		"eval":               {mistake: `create) eval ": $MACHINE_IMAGE" ;;`, finding: "as shell text", instead: "never to eval"},
		"timeout":            {mistake: `create) timeout 60 cloud new "$MACHINE_LABEL"; exit ;;`, finding: "outlives a create", instead: "--foreground"},
		"another tool":       {mistake: `*) PATH=$BIN:$PATH ;;`, finding: "list does not run cloud", instead: "on the PATH"},
		"another tool rents": {mistake: `create) PATH=$BIN:$PATH ;;`, finding: "create does not run cloud", instead: "on the PATH"},
		"chatter":            {mistake: `create) echo Creating ;;`, finding: "must print the ID", instead: "to stderr"},
		"two machines":       {mistake: `create) cloud new "$MACHINE_LABEL" >&2 || exit ;;`, finding: "has made 2 machines", instead: "one request"},
		"name for ID":        {mistake: `create) cloud new "$MACHINE_LABEL" >&2 && echo "$MACHINE_NAME"; exit ;;`, finding: "but list prints", instead: "the same ID"},
		"lost label":         {mistake: `create) MACHINE_LABEL=none ;;`, finding: `prints the label "none"`, instead: "print it unchanged"},
		"cut label":          {mistake: `create) MACHINE_LABEL=${MACHINE_LABEL%?} ;;`, finding: "which was created with", instead: "print it unchanged"},
		"wrong filter":       {mistake: rewrite(`s/{.*}//`), finding: "list lacks the machine", instead: "print all machines"},
		"last page":          {mistake: rewrite(`s/{.*},//`), finding: "list lacks", instead: "print all machines"},
		"dead at first":      {mistake: rewrite(`s/false/true/g`), finding: "as dead", instead: "still starts"},
		"no address":         {mistake: rewrite(`s/127.0.0.1//g`), finding: "no address", instead: `"address"`},
		"placeholder":        {mistake: rewrite(`s/127.0.0.1/0.0.0.0/g`), finding: "no address", instead: `"address"`, waits: "until list prints an address"},
		"deleted as dead": {mistake: `destroy) touch "$CLOUD/.off"; exit ;; list) [ ! -e "$CLOUD/.off" ] || { cloud show | sed s/false/true/g; exit; } ;;`,
			finding: "after its destroy", instead: "leave deleted machines out", waits: "leave it out of the list", left: 2},
		"get finds nothing":  {mistake: `get) MACHINE_ID=0 ;;`, finding: "get does not print", instead: "as list does"},
		"destroys all":       {mistake: `destroy) rm "$CLOUD"/*; exit ;;`, finding: "has also removed", instead: "only the machine"},
		"destroys none":      {mistake: `destroy) exit ;;`, finding: "after its destroy", instead: "do not only stop", left: 2},
		"destroy fails":      {mistake: `destroy) exit 1 ;;`, finding: "destroy failed", instead: "whatever its state", left: 2},
		"rm -f":              {mistake: `destroy) cloud delete "$MACHINE_ID"; exit 0 ;;`, finding: "destroy succeeds for a machine that is gone", instead: "exit with 1"},
		"gone is 127":        {mistake: `destroy) cloud delete "$MACHINE_ID" || exit 127; exit ;;`, finding: "repeated forever", instead: "exit with 1"},
		"reused IDs":         {mistake: `create) export REUSE=1 ;;`, finding: "two machines got the ID 100", instead: "never names another"},
		"retry":              {mistake: `create) cloud new "$MACHINE_LABEL" && exit ;;`, warning: "create repeats a call"},
		"key as an argument": {mistake: `create) cloud new "$MACHINE_LABEL" "$(cat)"; exit ;;`, warning: "as an argument"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var warnings, log string
			dir := t.TempDir()
			left, err := checkWith(t.Context(), t, c.mistake, dir, func(line string) {
				// The check gives a tool only a second to show that it still runs, and then looks once more. Holding it
				// up here gives a slow tool the time that it needs.
				if name == "timeout" && strings.Contains(line, "to see whether cloud outlives") {
					assert.Eventually(t, func() bool { _, err := os.Stat(dir + "/survived"); return err == nil }, time.Minute, 20*time.Millisecond)
				}
				if log += line + "\n"; strings.HasPrefix(line, "Warning") {
					warnings += line
				}
			})
			require.Equal(t, c.left, left, "%v", err)
			require.Contains(t, warnings, c.warning)
			require.Equal(t, c.warning == "", warnings == "", warnings)
			if c.finding == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.finding)
			beforeCleanup, _, _ := strings.Cut(log, "Making sure")
			require.Contains(t, beforeCleanup, c.finding)
			require.Contains(t, beforeCleanup, c.waits)
			_, advice, _ := strings.Cut(err.Error(), "instead: ")
			require.Contains(t, advice, c.instead)
			require.Equal(t, c.left, strings.Count(err.Error(), "may still be billed"), "%v", err)
		})
	}
}

func TestInterruptedCheckGivesBack(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	left, err := checkWith(ctx, t, "", t.TempDir(), func(line string) {
		if strings.HasPrefix(line, "Rented") {
			interrupt()
		}
	})
	require.EqualError(t, err, "commandtest: the check was interrupted: context canceled")
	require.Zero(t, left)
}

func TestTheBrokenToolRunsWhileOtherProcessesStart(t *testing.T) {
	// With many arguments an exec takes longer, and so a child holds the files of its parent longer.
	arguments := slices.Repeat([]string{"x"}, 10_000)
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "bin"), 0o700))

	var others sync.WaitGroup
	defer others.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range 4 {
		others.Go(func() {
			for ctx.Err() == nil && assert.NoError(t, exec.Command("true", arguments...).Run()) {
			}
		})
	}
	for i := range 100 {
		tool := filepath.Join(dir, "bin", fmt.Sprint(i))
		require.NoError(t, writeBrokenTool(tool))
		said, err := exec.Command(tool).CombinedOutput()
		require.Contains(t, string(said), "lets this call fail", "%v", err)
	}
}
