package cli

import (
	"context"
	"io"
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

// offered completes a line at its "|", or else at its end.
func offered(ctx context.Context, line string) string {
	before, after, _ := strings.Cut("provisiond "+line, "|")
	o := complete(ctx, nil, before, before+after)
	text := string(o.kind)
	for _, c := range o.candidates {
		text += " " + c.word
	}
	return strings.TrimSpace(text)
}

func TestCompletionWithoutAService(t *testing.T) {
	enterSite(t)
	for line, want := range map[string]string{
		"re":                    "reload restart retry resume",
		"-config b.yaml st":     "status",
		"help te":               "teardown",
		"logs -":                "-all -config -f -log-format -log-level -version -help",
		"run --u":               "--until-done",
		"run -log-format ":      "text logfmt json",
		"run -log-level=w":      "-log-level=warn",
		"run -config ":          "files",
		"run --config=a":        "files",
		"status > ":             "files",
		"logs 2>log w":          "web",
		"backup ":               "directories",
		"check -rent ":          "web train",
		"logs -f ":              "web train",
		"logs -- w":             "web",
		"cancel ":               "train",
		"-config b.yaml logs ":  "other",
		"logs | -config=b.yaml": "other",
		"logs -config missing ": "",
		"logs -config . ":       "",
		"logs web ":             "",
		"logs -- -":             "",
		"wait -timeout ":        "",
		"wait -nope=":           "",
		"drain ":                "",
		"erase ":                "",
		"statsu ":               "",
		"teardown -yes -force ": "",
	} {
		assert.Equal(t, want, offered(t.Context(), line), line)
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
	var out strings.Builder
	complete(t.Context(), nil, "provisiond drain ", "").print(&out)
	assert.Equal(t, "words\nweb-0\ttwo lines\ncpu3.lab\tthe agent of web-0\n/orphans-0\t\n", out.String())
}

func TestCompletionUsesTheFileIfTheServiceHangs(t *testing.T) {
	enterSite(t)
	asked := make(chan string, 2)
	serveSocket(t, func(_ http.ResponseWriter, r *http.Request) {
		asked <- r.URL.Path
		<-r.Context().Done()
	})
	var out strings.Builder
	answerShell(&out, nil, "provisiond logs ", "provisiond logs ")
	assert.Equal(t, "words\nweb\tgroup\ntrain\ttask\n", out.String())
	assert.Equal(t, progressRoute, <-asked)
}

func TestCompletionNamesItsShells(t *testing.T) {
	err := showCompletionScript(t.Context(), &invocation{argument: "csh", out: io.Discard})
	assert.EqualError(t, err, `there is no completion for "csh"; choose bash, zsh or fish`)
}

func TestShellArgs(t *testing.T) {
	t.Setenv("HOME", "/my home")
	for line, want := range map[string][]string{
		``:                           {""},
		" a \\\n b ":                 {"a", "b", ""},
		`a\ b 'c "d' "é 'f" "" "g `:  {"a b", `c "d`, "é 'f", "", "g "},
		`~/a "${HOME}"b $HOME/c`:     {"/my home/a", "/my homeb", "/my home/c"},
		`'$HOME' \$HOME '~/' $(a) \`: {"$HOME", "$HOME", "~/", "$(a)", `\`},
	} {
		args, _ := shellArgs(" provisiond " + line)
		assert.Equal(t, want, args, line)
	}
}
