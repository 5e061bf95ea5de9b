//go:build linux

package main

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAReloadIsNoOutage(t *testing.T) {
	s := newSite(t)
	s.writeGroups(`  web: {count: 2, command: [sleep, "600"]}`)
	s.start()
	s.awaitMachines(2)
	password := strings.Join(s.lines("provisiond.state/page-password"), "")

	reloading, done := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer done()
	repeat := func(isWell func() bool) {
		readers.Go(func() {
			for isWell() && reloading.Err() == nil {
			}
		})
	}
	repeat(func() bool {
		out, err := s.try("status", "-check")
		return assert.NoError(t, err, out)
	})
	for path, want := range map[string]string{"/status.json?fresh": `"running":true`, "/metrics": "\nprovisioning_slots_desired 2\n", "/healthz": "ok"} {
		repeat(func() bool {
			code, body := s.get(path, password)
			return assert.Equal(t, http.StatusOK, code, body) && assert.Contains(t, body, want) && assert.NotContains(t, body, `"urgency":2`)
		})
	}
	for range 12 {
		s.run("reload")
	}
}
