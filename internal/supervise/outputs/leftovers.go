// This file finds the collected files that an earlier run has left on a kept machine.
//
// An archive has only the time at which a file was modified, and "cp -p" or a download gives a new file an old one. So the
// machine first lists when each inode has changed, which no program can set. A line is "SECONDS NAME", and an empty one ends the list.

package outputs

import (
	"bufio"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// maxTimeLine has room for any path of Linux.
	maxTimeLine = 8 << 10
	// maxTimeList is how many bytes of the list are kept in memory. Later files count as unlisted.
	maxTimeList = 32 << 20
	// maxLeftovers is how many files a line names. It counts the others.
	maxLeftovers = 5
)

type leftovers struct {
	reusedAt  time.Time
	changedAt map[string]int64 // in Unix time
	stale     []string
	doubtful  []string // they are old, but not in the list
}

func (l *leftovers) readChangeTimes(r *bufio.Reader, limit int64) error {
	l.changedAt = make(map[string]int64)
	for size := int64(0); size <= limit; {
		line, err := r.ReadSlice('\n')
		if err != nil || len(line) == 1 {
			return err
		}
		seconds, name, _ := strings.Cut(string(line[:len(line)-1]), " ")
		at, err := strconv.ParseInt(seconds, 10, 64)
		if size += int64(len(line)); err == nil && size <= maxTimeList {
			l.changedAt[path.Clean(name)] = at
		}
	}
	return ErrTooLarge
}

// take reports whether a collected file is certainly of an earlier run. One that may be new is delivered, because it would be lost otherwise.
func (l *leftovers) take(name string, modifiedAt time.Time) bool {
	if l.reusedAt.IsZero() || !modifiedAt.Before(l.reusedAt) {
		return false
	}
	switch changedAt, isListed := l.changedAt[name]; {
	case !isListed:
		l.doubtful = append(l.doubtful, name)
	case changedAt < l.reusedAt.Unix():
		l.stale = append(l.stale, name)
		return true
	}
	return false
}

func (l *leftovers) lines() (lines []string) {
	if len(l.stale) > 0 {
		lines = append(lines, nameSome(l.stale)+": left out, because an earlier run on the same machine has written that")
	}
	if len(l.doubtful) > 0 {
		lines = append(lines, nameSome(l.doubtful)+": what has arrived is older than this run, so an earlier run on the same machine has probably left it")
	}
	return lines
}

func nameSome(names []string) string {
	var quoted []string
	for _, name := range slices.Sorted(slices.Values(names))[:min(len(names), maxLeftovers)] {
		quoted = append(quoted, fmt.Sprintf("%.200q", name))
	}
	text := strings.Join(quoted, ", ")
	if more := len(names) - maxLeftovers; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}
