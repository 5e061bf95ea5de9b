package cli

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/control"
)

// enterSite changes to a new directory with two files.
func enterSite(t *testing.T) {
	t.Chdir(t.TempDir())
	const head = "run: lab\nhome: {url: 'https://127.0.0.1:8443'}\nproviders: {here: {local: {}}}\ngroups:\n"
	require.NoError(t, os.WriteFile(localFile, []byte(head+"  web: {count: 1, command: [a]}\n  train: {task: {}, command: [a]}"), 0o600))
	require.NoError(t, os.WriteFile("b.yaml", []byte(head+"  other: {count: 1, command: [a]}"), 0o600))
}

func serveSocket(t *testing.T, handler http.HandlerFunc) {
	require.NoError(t, os.Mkdir("provisiond.state", 0o700))
	l, err := control.Listen("provisiond.state")
	require.NoError(t, err)
	server := &http.Server{Handler: handler}
	go server.Serve(l)
	t.Cleanup(func() { assert.NoError(t, server.Close()) })
}

// answer returns what a script gets for a line. That lacks the word at the cursor, unless it begins with a dash.
func answer(t *testing.T, line string) string {
	r := read(t, append(words(t, line), "--generate-shell-completion")...)
	require.False(t, r.hasRun, line)
	require.Zero(t, r.status, line)
	require.Empty(t, r.stderr, line)
	return r.stdout
}

func TestCompletionWithoutAService(t *testing.T) {
	enterSite(t)
	const commands = "init check run status logs hosts wait plan reload restart retry drain switch-on pause resume cancel erase teardown " +
		"backup schema version help completion"
	for line, want := range map[string]string{
		"":                      commands,
		"-config b.yaml":        commands,
		"help":                  commands,
		"completion":            "bash zsh fish",
		"logs -":                "-f -all -help -config -log-format -log-level",
		"run --u":               "--until-done --retry --help --config --log-format --log-level",
		"run -log-format":       "text logfmt json",
		"run -log-level=":       "debug info warn error",
		"check -rent":           "web train",
		"logs -f":               "web train",
		"cancel":                "train",
		"-config b.yaml logs":   "other",
		"logs -config=b.yaml":   "other",
		"run -config":           "",
		"backup":                "",
		"logs -config missing":  "",
		"logs -config .":        "",
		"logs web":              "",
		"logs web -f":           "",
		"wait -timeout":         "",
		"drain":                 "",
		"erase":                 "",
		"statsu":                "",
		"teardown -yes -force":  "",
		"teardown -yes -config": "",
		"teardown -yes -- a":    "",
	} {
		var offered []string
		for entry := range strings.Lines(answer(t, line)) {
			word, _, _ := strings.Cut(strings.TrimSpace(entry), ":")
			offered = append(offered, word)
		}
		assert.Equal(t, want, strings.Join(offered, " "), line)
	}
	assert.NoDirExists(t, "provisiond.state")
}

func TestCompletionOffersOnlyPlainNames(t *testing.T) {
	enterSite(t)
	serveSocket(t, func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, http.MethodGet, r.Method)
		slots := []slotView{{Node: "web-0", Agent: "cpu3.lab", State: "two\nlines\x1b"}, {Node: "/orphans-0"}}
		for _, name := range []string{"$(date)", "`date`", "a b", "a;b", "a\nb", "a\n", "*", "~", "-force", "a\x1b[2J", "web-0"} {
			slots = append(slots, slotView{Node: name, Agent: name})
		}
		control.SendJSON(w, slots)
	})
	assert.Equal(t, "web-0:two lines\ncpu3.lab:the agent of web-0\n/orphans-0\n", answer(t, "drain"))
}

func TestCompletionUsesTheFileIfTheServiceHangs(t *testing.T) {
	enterSite(t)
	asked := make(chan string, 2)
	serveSocket(t, func(_ http.ResponseWriter, r *http.Request) {
		asked <- r.URL.Path
		<-r.Context().Done()
	})
	assert.Equal(t, "web:group\ntrain:task\n", answer(t, "logs"))
	assert.Equal(t, progressRoute, <-asked)
}
