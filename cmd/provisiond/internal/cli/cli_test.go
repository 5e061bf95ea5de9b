package cli

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/urfave/cli/v3"
	"mvdan.cc/sh/v3/shell"
)

// moduleDir is absolute, because some tests change the directory.
var moduleDir, _ = filepath.Abs("../..")

func exampleFiles() fs.FS { return os.DirFS(moduleDir) }

// reading is what provisiond makes of a command line.
type reading struct {
	*invocation
	status         int
	hasRun         bool // the line has reached the action of a command
	stdout, stderr string
}

// read runs a command line without the actions of the commands, apart from those of help and completion.
func read(t *testing.T, args ...string) reading {
	var stdout, stderr strings.Builder
	r := reading{invocation: newInvocation(args, exampleFiles(), nil, &stdout, &stderr)}
	for _, c := range r.root.Commands {
		if c.Name != "help" {
			c.Action = func(context.Context, *cli.Command) error {
				r.hasRun = true
				return nil
			}
		}
	}
	r.status = r.run(t.Context())
	r.stdout, r.stderr = stdout.String(), stderr.String()
	return r
}

// words splits a line as a shell does.
func words(t *testing.T, line string) []string {
	args, err := shell.Fields(line, func(string) string { return "" })
	require.NoError(t, err, line)
	return args
}

// succeed really runs a command line, and returns its output.
func succeed(t *testing.T, args ...string) string {
	var stdout, stderr strings.Builder
	status := newInvocation(args, exampleFiles(), nil, &stdout, &stderr).run(t.Context())
	require.Zero(t, status, stderr.String())
	return stdout.String()
}

// meaning has the command, its quoted argument, and each setting that is not zero.
func (r reading) meaning() string {
	text := r.command
	add := func(holds bool, setting string) {
		if holds {
			text += " " + setting
		}
	}
	usual, _ := filepath.Abs(defaultFile(r.command))
	add(r.argument != "", fmt.Sprintf("%q", r.argument))
	add(r.path != usual, "path="+r.path)
	add(r.rent != "", "rent="+r.rent)
	add(r.timeout != 0, "timeout="+r.timeout.String())
	add(r.json, "json")
	add(r.all, "all")
	add(r.yes, "yes")
	add(r.force, "force")
	add(r.check, "check")
	add(r.strict, "strict")
	add(r.follow, "follow")
	add(r.untilDone, "untilDone")
	add(r.retry, "retry")
	add(r.together, "together")
	add(r.log.format != textLog, "format="+string(r.log.format))
	add(r.log.hasLevel, "level="+r.log.level.String())
	return text
}

func assertMeans(t *testing.T, want string, args ...string) {
	t.Helper()
	if r := read(t, args...); assert.True(t, r.hasRun, "%q: %s", args, r.stderr) {
		assert.Equal(t, want, r.meaning(), "%q", args)
	}
}

func TestArgumentsStayAsTheyAreTyped(t *testing.T) {
	for line, want := range map[string]string{
		`logs help`:                   `logs "help"`,
		`erase h -yes`:                `erase "h" yes`,
		`restart completion`:          `restart "completion"`,
		`hosts teardown -json`:        `hosts "teardown" json`,
		`backup ' a, b '`:             `backup " a, b "`,
		`backup -`:                    `backup "-"`,
		`backup -- -1`:                `backup "-1"`,
		`backup -- ' -a'`:             `backup " -a"`,
		`backup -- --`:                `backup "--"`,
		`drain -- -force`:             `drain "-force"`,
		`logs -- -h`:                  `logs "-h"`,
		`logs -f -- web`:              `logs "web" follow`,
		`hosts '' -json`:              `hosts json`,
		`wait -timeout -1s`:           `wait timeout=-1s`,
		`check -rent help`:            `check rent=help timeout=15m0s`,
		`check -rent -h`:              `check rent=-h timeout=15m0s`,
		`run -config '/a,b=c '`:       `run path=/a,b=c `,
		`run '-config=/a,b=c '`:       `run path=/a,b=c `,
		`run -config ''`:              `run`,
		`-config /a run -config /b`:   `run path=/b`,
		`teardown -yes=false`:         `teardown`,
		`teardown -force -force=0`:    `teardown`,
		`-log-level warn+1 run`:       `run level=WARN+1`,
		`teardown -yes -config /help`: `teardown path=/help yes`,
	} {
		assertMeans(t, want, words(t, line)...)
	}
}
