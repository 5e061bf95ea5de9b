// Package bootlog holds the end of an agent's log while its machine boots, and makes any output of a machine
// fit to be shown.
//
// Package phonehome fetches the log. But under package agents only the scaler knows whether the agent
// has come up, and which secrets it has got. Neither package imports the other, so the log
// travels with each request; see package relay.
package bootlog

import (
	"maps"
	"slices"
	"strings"
	"sync"
)

// MaxSize is the number of bytes that a machine sends, and the limit of [Log.Text].
const MaxSize = 4 << 10

// Log belongs to one machine. It is safe for concurrent use. All methods accept nil, which stands for
// a machine whose log is not collected.
type Log struct {
	mu         sync.Mutex
	booted     bool
	supervised bool              // a scaler says whether the machine has booted
	secrets    map[string]string // the name of each value
	digests    *Digests          // of further secrets, or nil
	enrolled   bool              // secrets has the variables of the agent
	exits      int               // of a command that the agent supervises
	text       string
	size       int64 // of the whole log when the text was sent
}

// New returns a log that does not show the credential of its machine.
func New(credential string) *Log {
	return &Log{secrets: map[string]string{credential: "credential"}}
}

// Ready notes that the agent has created the file ready. That ends the boot, unless it is supervised.
func (l *Log) Ready() {
	l.change(func() { l.booted = l.booted || !l.supervised })
}

// Supervise says whether the machine has booted. It overrules Ready, which a shim causes before it starts
// the agent. enrolled says that the agent has its variables. If it has them from another process, nobody
// here can blank them, so the log is given up as after a good boot.
func (l *Log) Supervise(booted, enrolled bool) {
	l.change(func() { l.supervised, l.booted = true, booted || enrolled && !l.enrolled })
}

// Hide adds the variables of the agent, whose values must not be shown. Call it before the machine gets them.
func (l *Log) Hide(variables map[string]string) {
	l.Blank(variables)
	l.change(func() { l.enrolled = true })
}

// Blank is like Hide for a machine that may also have other variables, from an earlier process.
func (l *Log) Blank(variables map[string]string) {
	if len(variables) == 0 {
		return
	}
	l.change(func() {
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			l.secrets[variables[name]] = name
		}
	})
}

// Secrets returns a copy of what the log hides, with the name of each value.
func (l *Log) Secrets() map[string]string {
	secrets := make(map[string]string)
	l.change(func() { maps.Copy(secrets, l.secrets) })
	return secrets
}

// Inherit adds the secrets that an earlier backend has known for the same machine.
func (l *Log) Inherit(earlier *Log) {
	secrets := earlier.Secrets()
	l.change(func() { maps.Copy(l.secrets, secrets) })
}

// NoteExit says that a command has exited while its agent goes on. The log probably has the reason.
func (l *Log) NoteExit() {
	l.change(func() { l.exits++ })
}

// Exits counts the calls of NoteExit.
func (l *Log) Exits() (exits int) {
	l.change(func() { exits = l.exits })
	return exits
}

// Lacks reports whether to fetch the end of a log that has the given size now.
func (l *Log) Lacks(size int64) (lacks bool) {
	l.change(func() { lacks = !l.booted && size > 0 && size != l.size })
	return lacks
}

// Take keeps the end of a log of the given size.
func (l *Log) Take(end string, size int64) {
	l.change(func() { l.text, l.size = lastBytes(blank(plain(end), l.secrets), MaxSize), size })
}

// Text returns the end of the log, or "" once the machine has booted.
func (l *Log) Text() (text string) {
	l.change(func() { text = l.text })
	return text
}

// change calls f under the lock. It then drops the text of a machine that has booted, because from
// there on its log may have the output of jobs.
func (l *Log) change(f func()) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if f(); l.booted {
		l.text, l.size = "", 0
	}
}

func lastBytes(text string, n int) string {
	return strings.ToValidUTF8(text[max(0, len(text)-n):], "")
}
