// Package logstore keeps the ends of the logs of many machines within fixed limits, in memory or in files.
//
// A log is a text of whole lines that only grows. Each byte has an offset, so a reader can ask for what it has not seen.
// The offsets of a new log begin at the time in nanoseconds. So they also grow if a log is lost with its process, and
// the next process collects it again.
//
// When the logs exceed a limit, the longest lose their oldest lines. A machine that floods therefore takes no line
// from a quiet machine.
package logstore

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/swactor/provisioning"
)

// limit has the bytes that each log may take, and all together.
type limit struct{ each, all int64 }

// limits are variables only for tests. Three quarters of memory.all leave 4 KiB to each of the logs.
type limits struct {
	memory, disk limit
	logs         int
}

var defaultLimits = limits{memory: limit{512 << 10, 56 << 20}, disk: limit{32 << 20, 512 << 20}, logs: 10_000}

// staleAfter is the age at which a file goes before any other is shortened.
const staleAfter = 7 * 24 * time.Hour

// Store is safe for concurrent use. Its methods may wait for the disk.
type Store struct {
	dir    string
	limits limits

	mu               sync.Mutex
	logs             map[provisioning.ExternalKey]*log
	inMemory, onDisk int64 // bytes of text
}

// log has its older text in a file, if it has one, and the rest in memory.
type log struct {
	key    provisioning.ExternalKey
	first  int64 // the offset of the first byte that it has ever had
	end    int64
	at     time.Time // of the last Append
	file   *file     // or nil
	memory []byte    // ends at end
}

func (l *log) memoryStart() int64 { return l.end - int64(len(l.memory)) }

// Open reads the files in dir, which may be "" or missing, and writes nothing. It returns the note of each
// file. The store is usable also after an error, which names the files that it has left out.
func Open(dir string) (*Store, map[provisioning.ExternalKey]string, error) {
	s := &Store{dir: dir, limits: defaultLimits, logs: make(map[provisioning.ExternalKey]*log)}
	notes := make(map[provisioning.ExternalKey]string)
	files, err := readFiles(dir)
	for _, f := range files {
		s.logs[f.key] = &log{key: f.key, first: f.First, end: f.End, at: f.At, file: f}
		s.onDisk += f.size()
		notes[f.key] = f.Note
	}
	return s, notes, err
}

// Append adds whole lines to a log. With toFile, the log goes to a file, together with a short note on how to continue
// it. After an error the lines are in memory, and the next call tries the file again.
func (s *Store) Append(key provisioning.ExternalKey, lines string, toFile bool, note string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.logs[key]
	if l == nil && lines == "" {
		return nil
	} else if l == nil {
		start := time.Now().UnixNano()
		l = &log{key: key, first: start, end: start}
		s.logs[key] = l
	}
	l.memory, l.end, l.at = append(l.memory, lines...), l.end+int64(len(lines)), time.Now()
	s.inMemory += int64(len(lines))
	var err error
	if toFile && s.dir != "" {
		err = s.flush(l, note)
	}
	return errors.Join(err, s.enforceLimits(l))
}

// flush moves the text in memory to the file.
func (s *Store) flush(l *log, note string) error {
	if l.file != nil && l.file.End != l.memoryStart() { // lines were lost while the disk was full
		if err := s.removeFile(l); err != nil {
			return err
		}
	}
	f := l.file
	if f == nil {
		f = newFile(s.dir, l.key, l.first, l.memoryStart())
	}
	if err := f.append(l.memory, l.at, note); err != nil {
		if errors.Is(err, errFileGone) { // somebody has made room, so the next call begins another
			err = errors.Join(err, s.removeFile(l))
		}
		return err
	}
	s.onDisk += int64(len(l.memory))
	s.inMemory -= int64(len(l.memory))
	l.file, l.memory = f, nil
	return nil
}

func (s *Store) removeFile(l *log) error {
	f := l.file
	if f == nil {
		return nil
	}
	l.file, s.onDisk = nil, s.onDisk-f.size()
	return f.remove()
}

// Remove forgets a log, if there is one.
func (s *Store) Remove(key provisioning.ExternalKey) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.logs[key]; l != nil {
		return s.remove(l)
	}
	return nil
}

func (s *Store) remove(l *log) error {
	delete(s.logs, l.key)
	s.inMemory -= int64(len(l.memory))
	return s.removeFile(l)
}

// enforceLimits follows the growth of a log. It makes more room than is needed, so that it seldom has to.
func (s *Store) enforceLimits(grown *log) error {
	var errs []error
	if len(s.logs) > s.limits.logs {
		oldestFirst := slices.SortedFunc(maps.Values(s.logs), func(a, b *log) int { return cmp.Or(a.at.Compare(b.at), compareKeys(a.key, b.key)) })
		for _, l := range oldestFirst[:len(s.logs)-s.limits.logs*9/10] {
			errs = append(errs, s.remove(l))
		}
	}
	if each := s.limits.memory.each; int64(len(grown.memory)) > each {
		s.shortenMemory(grown, each*3/4)
	}
	if s.inMemory > s.limits.memory.all {
		most := s.fairShare(s.limits.memory, func(l *log) int64 { return int64(len(l.memory)) })
		for _, l := range s.logs {
			s.shortenMemory(l, most)
		}
	}
	if each := s.limits.disk.each; grown.file.size() > each {
		errs = append(errs, s.shortenFile(grown, each/2))
	}
	if s.onDisk > s.limits.disk.all {
		for _, l := range s.logs {
			if l.file != nil && time.Since(l.at) > staleAfter {
				errs = append(errs, s.remove(l))
			}
		}
		most := s.fairShare(s.limits.disk, func(l *log) int64 { return l.file.size() })
		for _, l := range s.logs {
			errs = append(errs, s.shortenFile(l, most))
		}
	}
	return errors.Join(errs...)
}

// fairShare returns the largest size to which the logs can be shortened so that they take three quarters of a limit.
func (s *Store) fairShare(limit limit, sizeOf func(*log) int64) int64 {
	var sizes []int64
	for _, l := range s.logs {
		sizes = append(sizes, sizeOf(l))
	}
	slices.Sort(sizes)
	room := limit.all * 3 / 4
	for i, size := range sizes {
		if share := room / int64(len(sizes)-i); size > share {
			return share
		}
		room -= size
	}
	return limit.each
}

func (s *Store) shortenMemory(l *log, most int64) {
	if before := int64(len(l.memory)); before > most {
		l.memory = slices.Clone(fromNextLine(l.memory[before-most:]))
		s.inMemory -= before - int64(len(l.memory))
	}
}

// shortenFile removes a file that it cannot shorten, because the reason is probably a full disk.
func (s *Store) shortenFile(l *log, most int64) error {
	before := l.file.size()
	if before <= most {
		return nil
	}
	if err := l.file.shorten(most); err != nil {
		return errors.Join(err, s.removeFile(l))
	}
	s.onDisk -= before - l.file.size()
	return nil
}

// Text is what a log has after some offset.
type Text struct {
	Lines string
	End   int64     // the offset after Lines
	More  bool      // the log goes on after End
	Began time.Time // when the first line was added, or zero
}

// Keys returns the machines that have a log, in no order.
func (s *Store) Keys() []provisioning.ExternalKey {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Keys(s.logs))
}

// Read returns the whole lines after an offset, which is 0 or an earlier End. It returns about most bytes, or
// fewer. A line says so if some are no longer kept, or cannot be read.
func (s *Store) Read(key provisioning.ExternalKey, after, most int64) Text {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.logs[key]
	if l == nil {
		return Text{End: after}
	}
	if after < l.first || after > l.end { // the offset is from an earlier log of this machine
		after = l.first
	}
	text := Text{End: after, Began: time.Unix(0, l.first)}
	for text.End < l.end && int64(len(text.Lines)) < most {
		start, lines, err := l.read(text.End, most)
		if err != nil {
			text.Lines += fmt.Sprintf("[a part of the log cannot be read: %v]\n", err)
			text.End = l.file.End
			continue
		}
		if start > text.End {
			text.Lines += Gap(start - text.End)
		}
		text.Lines, text.End = text.Lines+string(lines), start+int64(len(lines))
	}
	text.More = text.End < l.end
	return text
}

// read returns the first lines that are kept from an offset on, and where they start.
func (l *log) read(from, most int64) (start int64, lines []byte, err error) {
	if l.file != nil && from < l.file.End {
		start = max(from, l.file.Start)
		lines, err = l.file.readLines(start, most)
		return start, lines, err
	}
	start = max(from, l.memoryStart())
	return start, l.memory[start-l.memoryStart():], nil
}

// Gap returns the line that stands for bytes that are missing.
func Gap(size int64) string { return fmt.Sprintf("[%d bytes are left out]\n", size) }

// Sort orders keys by their attempts, so that each machine follows its predecessor.
func Sort(keys []provisioning.ExternalKey) { slices.SortFunc(keys, compareKeys) }

func compareKeys(a, b provisioning.ExternalKey) int {
	return cmp.Or(cmp.Compare(a.Attempt, b.Attempt), strings.Compare(string(a.Node), string(b.Node)), strings.Compare(string(a.Run), string(b.Run)))
}
