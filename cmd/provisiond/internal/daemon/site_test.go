//go:build linux

package daemon

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/swactor/provisioning/cmd/provisiond/internal/fleettest"
)

// site is a directory with a file, for a service within the process of the test.
type site struct {
	t          *testing.T
	dir        string
	home, page string
}

// sites counts the addresses that tests have taken.
var sites atomic.Int32

func newSite(t *testing.T) *site {
	t.Parallel()
	// Outgoing connections use 127.0.0.1, so none can take a port on these addresses.
	network := fmt.Sprintf("127.%d.%d", os.Getpid()%250+1, sites.Add(1)%250+1)
	return &site{t: t, dir: t.TempDir(), home: fleettest.FreeAddress(t, network+".3"), page: fleettest.FreeAddress(t, network+".4")}
}

func (s *site) path(name string) string { return filepath.Join(s.dir, name) }

func (s *site) put(name, content string) { fleettest.Put(s.t, s.path(name), content) }

// write puts the keys that all files share before the text.
func (s *site) write(text string) {
	s.put(fleettest.File, fmt.Sprintf("run: lab\nhome: {url: \"https://%s\", interval: 200ms}\npage: {listen: %q}\n", s.home, s.page)+text)
}

func (s *site) edit(from, to string) {
	text, err := os.ReadFile(s.path(fleettest.File))
	require.NoError(s.t, err)
	require.Contains(s.t, string(text), from)
	s.put(fleettest.File, strings.ReplaceAll(string(text), from, to))
}

func (s *site) await(what string, holds func() bool) {
	s.t.Helper()
	require.Eventually(s.t, holds, 2*time.Minute, 200*time.Millisecond, "gave up waiting until %s", what)
}
