// This file compares what provisiond says about a group that is blocked: in its log, and to the commands of another build.

package compat

import (
	"context"
	"net"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const blockedFile = "version: 3\n" + labHead + `  db: {count: 1, membership: quorum, files: app, setup: set-up, command: database, healthCommand: "true"}
`

var (
	blockedLine   = regexp.MustCompile(`a group is blocked group=db reason=DataRetained detail=.+ remedy=.+`)
	unblockedLine = regexp.MustCompile(`a group is (ready|progressing) again group=db reason=\w+`)
)

func TestBlockedGroup(t *testing.T) {
	var released, present facts
	t.Run("builds", func(t *testing.T) {
		t.Run("release", func(t *testing.T) { t.Parallel(); released = blockGroup(t, *oldService) })
		t.Run("checkout", func(t *testing.T) { t.Parallel(); present = blockGroup(t, *newService) })
	})
	if t.Failed() {
		return
	}
	if !released["progress.json .groups[].condition.remedies[].action string"] {
		t.Fatal("the release shows no remedy, so none is compared:", released)
	}
	for fact := range released {
		if !present[fact] {
			t.Error("gone or changed:", fact)
		}
	}
}

// blockGroup sets a database to a count of 0, which keeps its machine, and back. It returns the fields of the answers in between.
func blockGroup(t *testing.T, program string) facts {
	l := newProgramLab(t, blockedFile)
	l.start(program)
	l.expect(0, program, "wait db")
	l.edit("count: 1", "count: 0")
	l.expect(0, program, "reload")
	l.awaitLogLine(blockedLine)

	f := facts{}
	socket := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", l.state+"/socket")
	}}
	for _, route := range []string{"progress.json", "restart-note.json?group=db"} {
		status, body := l.send(socket, "GET", "http://localhost/"+route, "", http.Header{})
		l.assert(status == http.StatusOK, route+" is served: "+body)
		f.addAnswer(t, route+" ", "application/json", []byte(body))
	}

	l.edit("count: 0", "count: 1")
	l.expect(0, program, "reload")
	l.awaitLogLine(unblockedLine)
	return f
}

func (l *lab) awaitLogLine(line *regexp.Regexp) {
	l.t.Helper()
	l.await("the log has "+line.String(), func() bool {
		return slices.ContainsFunc(strings.Split(readIfExists(l.t, l.dir+"/log"), "\n"), line.MatchString)
	})
}
