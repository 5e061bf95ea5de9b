package remote

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning/contrib/sshboot/internal/stdinscript"
)

const (
	// pace is the polling interval of scripts that wait. They get a line of
	// input for each poll, so a script ends when its caller has gone.
	pace = 20 * time.Millisecond
	// maxSaid is the most lines of output that are kept.
	maxSaid = 1000
	// maxScripts is the most calls of Script that run at once on a connection.
	// OpenSSH allows 10 sessions per connection, and Poll needs some of them.
	maxScripts = 6
)

// frame is a random line that a script prints to both of its outputs before
// anything else. The output before it comes from the startup files of the login
// shell.
type frame string

func newFrame() frame { return frame("swactor-" + rand.Text()) }

func (f frame) input(script string) string {
	return stdinscript.Input(fmt.Sprintf("printf '\\n%%s\\n' %[1]s; printf '\\n%%s\\n' %[1]s >&2\n%[2]s", f, script))
}

// within returns a function that passes the lines after the frame to line.
func (f frame) within(line func(string)) func(string) {
	begun := false
	return func(text string) {
		if begun {
			line(text)
		}
		begun = begun || text == string(f)
	}
}

// failure removes the output before the frame from the text of a failed script.
func (f frame) failure(err error) error {
	if exit, ok := errors.AsType[*ExitError](err); ok {
		if _, said, framed := strings.Cut(exit.Stderr, string(f)); framed {
			exit.Stderr = strings.TrimSpace(said)
		}
	}
	return err
}

// Script runs a POSIX shell script and returns its output. At most 6 calls run
// at once, and others wait.
//
// ask is called for each line. If the line is a question, ask returns the
// answer and true, and the line is not part of the output. If ask is nil, only
// the line "tick" is answered, after a moment, with an empty line.
//
// The error is an [*ExitError] if the script failed. After any other error it is
// unknown how the script ended: the connection broke, or ctx was done, which
// closes the session.
func (c *Conn) Script(ctx context.Context, script string, ask func(line string) (answer string, asked bool)) (said string, err error) {
	select {
	case c.scripts <- struct{}{}:
		defer func() { <-c.scripts }()
	case <-ctx.Done():
		return "", ctx.Err()
	}
	out, in := io.Pipe()
	defer out.Close()
	f := newFrame()
	go io.WriteString(in, f.input(script)) // ends when the pipe is closed
	var mu sync.Mutex
	var lines []string
	err = c.lines(ctx, stdinscript.Shell, out, f.within(func(line string) {
		if ask != nil {
			if answer, asked := ask(line); asked {
				io.WriteString(in, answer)
				return
			}
		}
		if line == "tick" {
			select {
			case <-time.After(pace):
				io.WriteString(in, "\n")
			case <-ctx.Done():
			}
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if len(lines) < maxSaid {
			lines = append(lines, line)
		}
	}), nil)
	mu.Lock()
	defer mu.Unlock()
	return strings.Join(lines, "\n"), f.failure(err)
}

// Poll runs a script, gives it a line of input per period, and calls stdout and
// stderr for each line that it prints. The two functions are called from
// different goroutines. Errors are those of [Conn.Script].
func (c *Conn) Poll(ctx context.Context, script string, period time.Duration, stdout, stderr func(string)) error {
	out, in := io.Pipe()
	defer out.Close()
	f := newFrame()
	go func() {
		ticker := time.NewTicker(period)
		defer ticker.Stop()
		for text := f.input(script); ; text = "\n" {
			if _, err := io.WriteString(in, text); err != nil {
				return // Poll has ended
			}
			<-ticker.C
		}
	}()
	return c.lines(ctx, stdinscript.Shell, out, f.within(stdout), f.within(stderr))
}
