package cli

import (
	"cmp"
	"errors"
	"flag"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// releasedCommands is what scripts rely on. It is written out here so that a change of the table cannot change it too. Only add to it.
var releasedCommands = map[string]struct {
	least, most int // arguments
	flags       string
}{
	"backup":   {1, 1, ""},
	"cancel":   {1, 1, ""},
	"check":    {0, 0, "rent strict timeout"},
	"drain":    {1, 1, "force"},
	"erase":    {1, 1, "yes"},
	"hosts":    {0, 1, "json"},
	"init":     {0, 1, ""},
	"logs":     {1, 1, "f all"},
	"pause":    {0, 0, "all"},
	"plan":     {0, 1, "json"},
	"reload":   {0, 1, ""},
	"restart":  {1, 1, "together"},
	"resume":   {0, 0, ""},
	"retry":    {1, 1, ""},
	"run":      {0, 0, "until-done retry"},
	"status":   {0, 0, "json all check"},
	"teardown": {0, 0, "yes force"},
	"version":  {0, 0, ""},
	"wait":     {0, 1, "timeout"},
}

func defineReleasedFlags(f *flag.FlagSet, in *invocation, command string) {
	booleans := map[string]*bool{"strict": &in.strict, "force": &in.force, "yes": &in.yes, "json": &in.json, "f": &in.follow,
		"all": &in.all, "together": &in.together, "until-done": &in.untilDone, "retry": &in.retry, "check": &in.check}
	for name := range strings.FieldsSeq(releasedCommands[command].flags) {
		switch name {
		case "rent":
			f.StringVar(&in.rent, name, "", "")
		case "timeout":
			f.DurationVar(&in.timeout, name, map[string]time.Duration{"check": 15 * time.Minute}[command], "")
		default:
			f.BoolVar(booleans[name], name, false, "")
		}
	}
}

// parseAsReleased reads a line with package flag, as the releases do.
func parseAsReleased(args []string) (in *invocation, err error) {
	in = &invocation{log: logSettings{format: "text", level: slog.LevelInfo}}
	flags := flag.NewFlagSet("", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.StringVar(&in.path, "config", "", "")
	flags.BoolVar(&in.version, "version", false, "")
	flags.Func("log-level", "", func(value string) error {
		in.log.hasLevel = true
		return in.log.level.UnmarshalText([]byte(value))
	})
	flags.Func("log-format", "", func(value string) error {
		if in.log.format = logFormat(value); !slices.Contains([]string{"text", "logfmt", "json"}, value) {
			return assert.AnError
		}
		return nil
	})
	var words []string
	for {
		if err := flags.Parse(args); err != nil {
			return nil, err
		} else if flags.NArg() == 0 {
			break
		}
		if words, args = append(words, flags.Arg(0)), flags.Args()[1:]; len(words) == 1 {
			defineReleasedFlags(flags, in, words[0])
		}
	}
	if in.version {
		words = []string{"version"}
	}
	if len(words) == 0 {
		return nil, assert.AnError
	}
	in.command, words = words[0], words[1:]
	if in.command == "help" || in.command == "usage" {
		return nil, flag.ErrHelp
	}
	if c, isKnown := releasedCommands[in.command]; !isKnown || len(words) < c.least || len(words) > c.most {
		return nil, assert.AnError
	}
	in.argument = strings.Join(words, "")
	in.path, err = filepath.Abs(cmp.Or(in.path, defaultFile(in.command)))
	return in, err
}

// drawLine returns a command with flags and words around it, in ordinary and in odd spellings.
func drawLine(r *rand.Rand) (args []string) {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	command := pick(append(slices.Sorted(maps.Keys(releasedCommands)), "help", "usage", "statsu", "stat", "destroy")...)
	own := strings.Fields(releasedCommands[command].flags)
	values := map[string][]string{"config": {"a.yaml", "/a=b", "wait"}, "rent": {"web", "help"}, "timeout": {"1m", "-1s", "0"},
		"log-level": {"debug", "WARN", "info+2"}, "log-format": {"text", "logfmt", "json"}}
	part := func() []string {
		odd := pick("", " ", "-", "--", "--", "-1", "-=", "---h", "-h", "--help", "-h=0", "-nope", "-yes", "-conf", "-config", "help", "wait", "until-done")
		name := pick(slices.Concat(own, own, own, []string{"config", "log-level", "log-format", "version"})...)
		written := pick("-", "--") + name
		switch kind := r.IntN(10); {
		case kind < 2:
			return []string{pick("web", "web-0")}
		case kind < 4:
			return []string{odd}
		case kind < 5:
			return []string{written, odd}
		case values[name] == nil:
			return []string{written + pick("", "", "", "=true", "=false", "=0", "=", "=no")}
		case kind < 7:
			return []string{written + "=" + pick(append(values[name], odd)...)}
		}
		return []string{written, pick(values[name]...)}
	}
	for r.IntN(5) == 0 {
		args = append(args, part()...)
	}
	args = append(args, command)
	for range r.IntN(5) {
		args = append(args, part()...)
	}
	return args
}

func TestReleasedLinesKeepTheirMeaning(t *testing.T) {
	r, outcomes := rand.New(rand.NewPCG(1, 1)), make(map[string]int)
	for range 8000 {
		args := drawLine(r)
		got, err := parseArgs(args)
		switch want, refusal := parseAsReleased(args); {
		case errors.Is(refusal, flag.ErrHelp):
			require.NoError(t, err, "%q", args)
			require.Equal(t, "help", got.command, "%q", args)
			outcomes["help"]++
		case refusal != nil:
			require.Error(t, err, "%q", args)
			outcomes["refused"]++
		default:
			require.NoError(t, err, "%q", args)
			require.Equal(t, want, got, "%q", args)
			outcomes[want.command]++
		}
	}
	for _, outcome := range append(slices.Sorted(maps.Keys(releasedCommands)), "help", "refused") {
		assert.Greater(t, outcomes[outcome], 20, "too few lines end as %s", outcome)
	}
}
