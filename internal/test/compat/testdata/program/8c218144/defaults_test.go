// This file checks that a file of version 2 keeps its meaning, and that the store keeps what was chosen for it.

package compat

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"strings"
	"syscall"
	"testing"

	"github.com/swactor/provisioning/contrib/boltstore"
)

func TestDefaults(t *testing.T) {
	s := newSite(t)
	s.write("munge.key", strings.Repeat("\x00\xff", 32))
	s.write("setup", "#!/bin/sh\necho first\n")
	s.configure(serviceFile(t, "version-2"))
	s.start(*oldService)
	s.ask(*oldService)
	s.write("setup", "#!/bin/sh\necho second\n")
	s.expect(0, *oldService, "reload")
	s.stop(syscall.SIGKILL)

	released, choices := s.meaning(*oldService), s.choices()
	s.assert(released.Shape.Group("web").Boot.Env["SWACTOR_USER_DATA"] != "", "the changed user data has a label")
	s.assert(choices["private"] != nil && choices["providers"] != nil, "the release has stored its choices for the provider")
	s.meaning(*newService).expectAs(t, released)
	same(t, "choices", choices, s.choices())
}

// records returns the store of a service that is stopped.
func (s *site) records() map[string][]byte {
	store, err := boltstore.Open(s.state + "/store.db")
	must(s.t, err)
	defer store.Close()
	records := map[string][]byte{}
	for _, record := range recordsOf(s.t, store) {
		records[record.Key] = record.Value
	}
	return records
}

// choices returns that memo without what a start may change: the number of the file, and texts that no spec uses.
func (s *site) choices() (choices map[string]any) {
	text, err := gzip.NewReader(bytes.NewReader(s.records()["memo/provisiond/choices"]))
	must(s.t, err)
	text.Multistream(false) // a checksum follows
	must(s.t, json.NewDecoder(text).Decode(&choices))
	delete(choices, "file")
	groups, _ := choices["groups"].(map[string]any) // only those with user data
	for _, group := range groups {
		if data := group.(map[string]any); data["label"] != nil {
			delete(data["texts"].(map[string]any), "")
		}
	}
	return choices
}
