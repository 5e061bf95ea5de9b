package status

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/fakebackend"
)

// logger is a backend with the logs that a test gives it.
type logger struct {
	*fakebackend.Backend
	texts sync.Map // by ExternalKey
}

func (l *logger) BootLog(key provisioning.ExternalKey) string {
	text, _ := l.texts.LoadOrStore(key, "")
	return text.(string)
}

func (s *service) logs(id string) (texts []string) {
	for _, log := range get[[]bootLog](&s.fleet, "/log.json?id="+id) {
		texts = append(texts, log.Reason+"|"+log.Text)
	}
	return texts
}

func TestLogOfAFailedBootOutlastsItsSlotAndItsBackend(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		require.Empty(t, s.logs("w-1"))
		first := s.key("w-1")
		require.True(t, s.Lost(first.Token(), "status 2"))
		elapse(time.Minute)
		s.backend.texts.Store(first, "no GPU") // it comes after the failure
		s.backend.texts.Store(s.key("w-1"), "loading")
		require.Equal(t, []string{"the node was lost: status 2|no GPU", "|loading"}, s.logs("w-1"))
		require.Empty(t, s.logs("w-0"))
		for _, path := range []string{"/status.json", "/slots.json", "/slot.json?id=w-1"} {
			require.NotContains(t, ask(s, "GET", path).Body.String(), "no GPU", path)
		}

		s.backend.texts.Store(first, "no GPU\ngiving up") // nobody looks at this before the reload
		s.stop()
		s.start()
		s.update(func(g *provisioning.NodeGroupSpec) { g.Count = 1 })
		require.Equal(t, http.StatusNotFound, ask(s, "GET", "/slot.json?id=w-1").Code)
		require.Equal(t, []string{"the node was lost: status 2|no GPU\ngiving up"}, s.logs("w-1"))
		require.Equal(t, first.Attempt, get[struct{ FailedBoots map[string]bootLog }](&s.fleet, "/status.json").FailedBoots["w"].Attempt)

		elapse(day)
		require.Empty(t, s.logs("w-1"))
	})
}

func TestOnlyTheLatestLogsAreKept(t *testing.T) {
	withService(t, func(t *testing.T, s *service) {
		s.update(func(g *provisioning.NodeGroupSpec) { g.Count = maxLogs + 1 })
		for i := range maxLogs + 1 {
			key := s.key(provisioning.NewLogicalNodeID("w", i))
			s.backend.texts.Store(key, fmt.Sprint("log ", i))
			require.True(t, s.Lost(key.Token(), "crash"))
			elapse(time.Second)
		}
		require.Empty(t, s.logs("w-0"))
		require.Equal(t, []string{"the node was lost: crash|log 1"}, s.logs("w-1"))
	})
}
