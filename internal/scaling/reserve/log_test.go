package reserve_test

import (
	"errors"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	p "github.com/swactor/provisioning"
	"github.com/swactor/provisioning/internal/test/jobworld"
)

func TestMain(m *testing.M) {
	log.SetOutput(io.Discard) // the stories stop and start thousands of machines
	os.Exit(m.Run())
}

// logbook collects what slog.Default writes.
type logbook struct {
	mu   sync.Mutex
	text strings.Builder
}

func newLogbook(t *testing.T) *logbook {
	l := &logbook{}
	log.SetOutput(l)
	t.Cleanup(func() { log.SetOutput(io.Discard) })
	return l
}

func (l *logbook) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

// take returns the lines since its last call.
func (l *logbook) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.text.Reset()
	return l.text.String()
}

func TestStopsAndStartsAreLogged(t *testing.T) {
	story(t, settings{max: 20, reserve: 1}, func(t *testing.T, w *world) {
		logged := newLogbook(t)
		w.burst(1)
		time.Sleep(10 * time.Minute)
		text := logged.take()
		assert.Regexp(t, `INFO starting a machine of the reserve node=w-\d+ attempt=\d+\n(?s:.*)INFO started a machine of the reserve node=w-\d+ attempt=\d+ took=1\d`, text)
		assert.Regexp(t, `INFO stopping a machine of the reserve node=w-\d+ attempt=\d+\n(?s:.*)INFO stopped a machine of the reserve node=w-\d+ attempt=\d+ took=3\d`, text)
		assert.NotContains(t, text, "WARN")

		refuse := func(*jobworld.Host) error { return p.Rejected(errors.New("no permission")) }
		w.with(func() { w.OnStart, w.OnStop = refuse, refuse })
		w.burst(1)
		time.Sleep(10 * time.Minute)
		text = logged.take()
		assert.Regexp(t, `WARN cannot start a machine of the reserve node=w-\d+ .*given up.*no permission`, text)
		assert.Regexp(t, `WARN cannot stop a machine of the reserve node=w-\d+ .*given up.*no permission`, text)
		assert.NotRegexp(t, "started|stopped", text)
	})
}

func TestAStopThatARestartInterruptsIsLogged(t *testing.T) {
	eachTenant(t, settings{max: 20, reserve: 1}, func(t *testing.T, s settings) {
		w, logged := newWorld(t, s, 1), newLogbook(t)
		w.restart()
		for jobworld.Read(w.World, func() bool { return w.Stops == 0 }) {
			time.Sleep(time.Second)
		}
		w.restart()
		time.Sleep(10 * time.Minute)
		assert.Regexp(t, `WARN giving up a machine of the reserve node=w-\d+ .*interrupted`, logged.take())
		w.tearDown()
	})
}
