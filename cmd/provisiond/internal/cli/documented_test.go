package cli

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// documentedLines has each form of a command line that the docs or the help of a release have shown, and its meaning.
// Scripts rely on them, so a change or a removal of a row needs an upgrade step in the changelog.
var documentedLines = map[string]string{
	"init":                       `init`,
	"init slurm-ec2":             `init "slurm-ec2"`,
	"check":                      `check timeout=15m0s`,
	"check -strict":              `check timeout=15m0s strict`,
	"check -rent cpu":            `check rent=cpu timeout=15m0s`,
	"check -rent a -timeout 1h":  `check rent=a timeout=1h0m0s`,
	"run":                        `run`,
	"run -config /etc/a.yaml":    `run path=/etc/a.yaml`,
	"run -log-level debug":       `run level=DEBUG`,
	"run -log-format json":       `run format=json`,
	"run -log-format logfmt":     `run format=logfmt`,
	"run -until-done":            `run untilDone`,
	"run -until-done -retry":     `run untilDone retry`,
	"wait":                       `wait`,
	"wait train":                 `wait "train"`,
	"wait -timeout 20m":          `wait timeout=20m0s`,
	"status":                     `status`,
	"status -all":                `status all`,
	"status -check":              `status check`,
	"status -json":               `status json`,
	"hosts":                      `hosts`,
	"hosts db":                   `hosts "db"`,
	"hosts db -json":             `hosts "db" json`,
	"logs db-0":                  `logs "db-0"`,
	"logs train -f":              `logs "train" follow`,
	"logs train -all":            `logs "train" all`,
	"plan":                       `plan`,
	"plan web":                   `plan "web"`,
	"plan -json":                 `plan json`,
	"reload":                     `reload`,
	"reload web":                 `reload "web"`,
	"reload -config /etc/a.yaml": `reload path=/etc/a.yaml`,
	"restart web":                `restart "web"`,
	"restart web -together":      `restart "web" together`,
	"retry db":                   `retry "db"`,
	"drain db-0":                 `drain "db-0"`,
	"drain db-0 -force":          `drain "db-0" force`,
	"pause":                      `pause`,
	"pause -all":                 `pause all`,
	"resume":                     `resume`,
	"cancel train":               `cancel "train"`,
	"erase db":                   `erase "db"`,
	"erase db -yes":              `erase "db" yes`,
	"teardown":                   `teardown`,
	"teardown -yes":              `teardown yes`,
	"teardown -force":            `teardown force`,
	"backup /backups/monday":     `backup "/backups/monday"`,
	"schema":                     `schema`,
	"version":                    `version`,
}

var (
	flagName         = regexp.MustCompile(` -(\w)`)
	flagWithValue    = regexp.MustCompile(`( -[\w-]+) ([^-])`)
	argumentAndFlags = regexp.MustCompile(`^(\w+) ([^-]\S*) (-.*)`)
	sharedFlag       = regexp.MustCompile(`^(\w+) (-(?:config|log-\w+) \S+)`)
)

func TestDocumentedLinesKeepTheirMeaning(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, meaning := range documentedLines {
		for _, order := range []string{line, argumentAndFlags.ReplaceAllString(line, "$1 $3 $2"), sharedFlag.ReplaceAllString(line, "$2 $1")} {
			assertMeans(t, meaning, strings.Fields(order)...)
			assertMeans(t, meaning, strings.Fields(flagName.ReplaceAllString(" "+order, " --$1"))...)
		}
		assertMeans(t, meaning, strings.Fields(flagWithValue.ReplaceAllString(line, "$1=$2"))...)
	}
}

var (
	codeBlock = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	codeSpan  = regexp.MustCompile("`([^`]+)`")
	// call matches provisiond where a shell would run it, up to the end of the simple command.
	call = regexp.MustCompile(`(?m)(?:^|[|&;(]|\$ |\bsudo (?:-u \w+ )?|\b(?:if|until|while|do|then|exec) |Exec\w+=)\s*(?:[\w./]*/)?provisiond +([^|&;<>()#\n]+)`)
	// commandRow matches the first cell of a row in the reference's table of commands, which leaves out the program.
	commandRow  = regexp.MustCompile("(?m)^\\| (`[^|]+) \\|")
	placeholder = strings.NewReplacer("[", "", "]", "", "SHELL", "bash", "DURATION", "1m", " 2\n", "")
)

// shownLine is a command line without the name of the program.
type shownLine struct {
	text      string
	isInProse bool // a sentence may name a command without its argument, as in "provisiond drain -force"
}

// shownLines returns the command lines of a page of Markdown.
func shownLines(page string) (lines []shownLine) {
	addCalls := func(code string, isInProse bool) {
		for _, match := range call.FindAllStringSubmatch(code, -1) {
			lines = append(lines, shownLine{match[1], isInProse})
		}
	}
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		if slices.Contains([]string{"sh", "bash", "console", "ini", ""}, block[1]) {
			addCalls(block[2], false)
		}
	}
	for _, span := range codeSpan.FindAllStringSubmatch(codeBlock.ReplaceAllString(page, ""), -1) {
		addCalls(strings.ReplaceAll(span[1], "\n", " "), true)
	}
	if _, rest, isReference := strings.Cut(page, "# The commands and keys of provisiond\n"); isReference {
		table, _, _ := strings.Cut(rest, "\n## The file")
		for _, row := range commandRow.FindAllStringSubmatch(table, -1) {
			for _, span := range codeSpan.FindAllStringSubmatch(row[1], -1) {
				lines = append(lines, shownLine{text: span[1]})
			}
		}
	}
	return lines
}

func TestEachLineInTheDocsParses(t *testing.T) {
	repository := os.DirFS(filepath.Join(moduleDir, "../.."))
	shown := make(map[string]bool) // commands
	for _, pattern := range []string{"README.md", "docs/*.md", "contrib/*/README.md", "examples/*/README.md"} {
		paths, err := fs.Glob(repository, pattern)
		require.NoError(t, err)
		require.NotEmpty(t, paths, pattern)
		for _, path := range paths {
			page, err := fs.ReadFile(repository, path)
			require.NoError(t, err)
			for _, line := range shownLines(string(page)) {
				args := words(t, placeholder.Replace(line.text+"\n"))
				r := read(t, args...)
				if r.status != 0 && line.isInProse {
					r = read(t, append(args, "bash")...) // the name of a shell suits every command
				}
				assert.Zero(t, r.status, "%s: provisiond %s\n%s", path, line.text, r.stderr)
				shown[r.command] = true
			}
		}
	}
	for _, c := range read(t, "help").root.Commands {
		assert.True(t, shown[c.Name], "the docs do not show the command %s", c.Name)
	}
}
