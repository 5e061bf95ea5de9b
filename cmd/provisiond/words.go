// This file rewords all that a person reads: the log, the output of commands and the status page.

package main

import (
	"io"
	"net/http"
	"path"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// reworded passes each write through [config.Reword]. It keeps nothing back, so it misses a phrase that is
// split between two writes. The log writes a whole line at once, and the page a whole answer.
type reworded struct{ to io.Writer }

func (w reworded) Write(text []byte) (int, error) {
	if _, err := io.WriteString(w.to, config.Reword(string(text))); err != nil {
		return 0, err
	}
	return len(text), nil
}

type rewordedAnswer struct{ http.ResponseWriter }

func (w rewordedAnswer) Write(text []byte) (int, error) {
	return reworded{w.ResponseWriter}.Write(text)
}

// servePage serves the status page. Two routes have no message of the library: the page itself, whose script
// must match its hash, and the logs of agents.
func (s *daemon) servePage(w http.ResponseWriter, r *http.Request) {
	if _, name := path.Split(r.URL.Path); name != "" && name != "log.json" {
		w = rewordedAnswer{w}
	}
	s.page.ServeHTTP(w, r)
}
