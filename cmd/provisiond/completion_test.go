//go:build linux

package main

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// recorder stands for provisiond in the PATH of a shell. It passes on what completion needs, and writes down all other lines.
const recorder = `#!/bin/sh
case $* in
*--generate-shell-completion | completion*) exec "$PROVISIOND" "$@" ;;
*) IFS='|' && echo "$*" >>entered ;;
esac
`

// openTerminal returns the two ends of a pseudo-terminal.
func openTerminal(t *testing.T) (user, program *os.File) {
	user, err := os.OpenFile("/dev/ptmx", os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	var isLocked, number uint32
	for request, value := range map[uintptr]*uint32{syscall.TIOCSPTLCK: &isLocked, syscall.TIOCGPTN: &number} {
		_, _, errno := syscall.Syscall(syscall.SYS_IOCTL, user.Fd(), request, uintptr(unsafe.Pointer(value)))
		require.Zero(t, errno)
	}
	program, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|syscall.O_NOCTTY, 0)
	require.NoError(t, err)
	return user, program
}

// startShell returns the keyboard of an interactive shell.
func (s *site) startShell(words ...string) io.Writer {
	keyboard, terminal := openTerminal(s.t)
	defer terminal.Close()
	provisiond := s.command(s.t.Context())
	shell := exec.CommandContext(s.t.Context(), words[0], words[1:]...)
	shell.Dir, shell.Stdin, shell.Stdout, shell.Stderr = s.dir, terminal, terminal, terminal
	shell.Env = append(provisiond.Env, "PROVISIOND="+provisiond.Path, "TERM=dumb", "LANG=C.UTF-8", "PATH="+s.dir+"/bin:"+os.Getenv("PATH"))
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	require.NoError(s.t, shell.Start())
	screen := make(chan []byte)
	go func() {
		text, _ := io.ReadAll(keyboard) // it ends with an error when the shell has gone
		screen <- text
	}()
	s.t.Cleanup(func() {
		assert.ErrorContains(s.t, shell.Wait(), "killed")
		assert.NotContains(s.t, string(<-screen), "provisiond:", "completion prints no errors")
		assert.NoError(s.t, keyboard.Close())
	})
	return keyboard
}

func TestRealShellsComplete(t *testing.T) {
	for name, shell := range map[string]struct{ command, setup string }{
		"bash":           {"bash --norc", `set -u; eval "$(provisiond completion bash)"`},
		"zsh":            {"zsh -f", `autoload compinit; compinit -uD; eval "$(provisiond completion zsh)"`},
		"zsh from fpath": {"zsh -f", `provisiond completion zsh >bin/_provisiond; fpath+=~/bin; autoload compinit; compinit -uD`},
		"fish":           {"fish --private", `set fish_autosuggestion_enabled 0; provisiond completion fish | source`},
	} {
		t.Run(name, func(t *testing.T) {
			words := strings.Fields(shell.command)
			if _, err := exec.LookPath(words[0]); err != nil {
				t.Skip(err)
			}
			s := newSite(t)
			// Without the last two, fish would read all manual pages in the background.
			for _, dir := range []string{"bin", "my sité", ".local/share/fish/generated_completions", ".cache/fish/generated_completions"} {
				require.NoError(t, os.MkdirAll(filepath.Join(s.dir, dir), 0o700))
			}
			writeProgram(t, s.path("bin/provisiond"), recorder)
			s.write(strings.ReplaceAll(twoWorkers, "worker", "web"))
			require.NoError(t, os.Rename(filepath.Join(s.dir, localFile), filepath.Join(s.dir, "my sité/b.yaml")))
			s.write(strings.ReplaceAll(twoWorkers, "count: 2", "count: 1"))

			keyboard := s.startShell(words...)
			enter := func(keys string) string {
				before := len(s.lines("entered"))
				_, err := io.WriteString(keyboard, keys+"\n")
				require.NoError(t, err)
				s.await("the shell has run "+keys, func() bool { return len(s.lines("entered")) > before })
				return strings.TrimSuffix(s.lines("entered")[before], "/") // the shells differ in that
			}
			enter(shell.setup + "; provisiond ready")
			for _, c := range [][2]string{
				{"provisiond stat\t-j\t", "status|-json"},
				{"true; A=b bin/provisiond run --u\t", "run|--until-done"},
				{"provisiond init slurm\t", "init|slurm-ec2"},
				{"provisiond run -log-level w\t-log-format j\t", "run|-log-level|warn|-log-format|json"},
				{"provisiond check -rent \t", "check|-rent|worker"},
				{"provisiond logs \t", "logs|worker"},
				{"provisiond drain \t", "drain"},
				{"provisiond backup my\t", "backup|my sité"},
				{"provisiond -config my\tb\tlogs \t", "-config|my sité/b.yaml|logs|web"},
				{"provisiond logs -config=provisiond.yaml w\t", "logs|-config=provisiond.yaml|worker"},
				{"provisiond logs -config 'my sité'/b.yaml w\t", "logs|-config|my sité/b.yaml|web"},
				{"provisiond logs -config missing w\t", "logs|-config|missing|w"},
				{"provisiond logs -config \"$(echo >>ran once)\" \t", "logs|-config|"},
			} {
				assert.Equal(t, c[1], enter(c[0]), "%q", c[0])
			}
			for _, rest := range []string{">no", "2> no", "< provisiond.yaml >>no", "# no no"} {
				const clearLine = "\x15"
				assert.Equal(t, "resume", enter("provisiond teardown -yes "+rest+"\t"+clearLine+"provisiond resume"), "Tab runs no command after %s", rest)
			}
			assert.Len(t, s.lines("ran"), 1, "Enter runs a substitution, and Tab does not")
			assert.False(t, s.has("provisiond.state"))

			s.start()
			s.await("a slot is completed", func() bool { return enter("provisiond drain \t") == "drain|worker-0" })
		})
	}
}

func TestCompletionFollowsTheService(t *testing.T) {
	s := newSite(t)
	awaitOffer := func(line, want string) {
		s.await(line+" offers "+want, func() bool { return s.run(line, "--generate-shell-completion") == want })
	}
	s.writeGroups(database + "version: 3")
	s.start()
	s.awaitHosts("db", 1)
	awaitOffer("erase", "")

	s.writeGroups("  next: {count: 0, command: [sleep, '600']}\nversion: 3")
	awaitOffer("reload", "next:group\n")
	awaitOffer("restart", "db:group\n")
	s.run("reload")
	awaitOffer("erase", "db:kept for its data\n")
}

func TestExitStatusesOfHelpAndMisuse(t *testing.T) {
	s := newSite(t)
	for status, lines := range map[int][]string{
		0:   {"-h", "help", "wait -h", "help logs", "help statsu", "statsu -h", "teardown -yes -h -nope", "-version teardown -yes"},
		2:   {"", "statsu", "wiat", "logs", "backup -1", "status -nope -h", "-v run", "completion csh", "run -untildone"},
		125: {"wait a b", "wait -timeout 10", "run -until-done -rety", "rnu --until-done"},
	} {
		for _, line := range lines {
			stdout, _ := s.exits(status, strings.Fields(line)...)
			assert.Equal(t, status == 0, stdout != "", line)
		}
	}
}
