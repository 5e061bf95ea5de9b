package tasks

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"strconv"
	"testing"
	"time"
)

// newScript adds to the machines of a world what the present script does for a rank. A nil value adds nothing.
type newScript struct {
	checkpoint time.Duration // from SIGTERM to the exit

	exitedAt      map[*machine]time.Time // unless that is when the script has noticed it
	signaledAt    map[*machine]time.Time
	rebooted      map[*machine]string // in which round
	saved, killed int
}

// withEachScript plays a story with the script of an earlier release, and with the present one.
func withEachScript(t *testing.T, story func(*world)) {
	t.Run("old", func(t *testing.T) { play(t, story) })
	t.Run("new", func(t *testing.T) { withNewScript(t, story) })
}

func withNewScript(t *testing.T, story func(*world)) {
	play(t, func(w *world) {
		w.script = &newScript{exitedAt: map[*machine]time.Time{}, signaledAt: map[*machine]time.Time{}, rebooted: map[*machine]string{}}
		story(w)
	})
}

// fields returns the further fields of a report. Each machine has a clock of its own, and two in three reports have been
// on their way for up to a second.
func (s *newScript) fields(m *machine) string {
	if s == nil || m.round == "" {
		return ""
	}
	clock := func(at time.Time) int64 { return at.UnixMilli()/10%1e9 + 12345*int64(m.key.Attempt) }
	draw := fnv.New32()
	fmt.Fprint(draw, m.key, time.Now().Unix())
	delay := time.Duration(draw.Sum32()%1000) * time.Millisecond
	if time.Now().Unix()%3 == 0 {
		delay = 0
	}
	fields := fmt.Sprint("&clock=", clock(time.Now().Add(-delay)))
	switch {
	case m.running && !s.signaledAt[m].IsZero():
		fields += "&stopping=1"
	case !m.running && m.health == "failed":
		fields += fmt.Sprint("&cause=exit&exited_at=", clock(cmp.Or(s.exitedAt[m], m.exitAt)))
	case s.rebooted[m] == m.round:
		fields += "&cause=reboot"
	}
	return fields
}

// keepsRunning follows the order stop, and reports whether the command is still writing its checkpoint.
func (s *newScript) keepsRunning(m *machine, answer map[string]string) bool {
	if s == nil || !m.running || s.checkpoint == 0 {
		return false
	}
	s.signaledAt[m] = cmp.Or(s.signaledAt[m], time.Now())
	grace, _ := strconv.Atoi(cmp.Or(answer["swactor_grace"], "120"))
	switch took := time.Since(s.signaledAt[m]); {
	case took >= s.checkpoint:
		s.saved++
	case took >= time.Duration(grace)*second:
		s.killed++
	default:
		return true
	}
	delete(s.signaledAt, m)
	return false
}
