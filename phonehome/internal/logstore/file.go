// This file has the format of a log on the disk: a header of fixed size, a line with the key, and the text.
//
// An append writes the text first, and then the header in place. The header says where the text ends. So after a crash
// between the two, the note still belongs to the text, and the next append overwrites the rest.

package logstore

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/swactor/provisioning"
)

const (
	headerSize = 512 // one sector, which a disk writes whole
	extension  = ".log"
)

var errFileGone = errors.New("the file was deleted")

// header is JSON, filled up with blanks.
type header struct {
	First int64     `json:"first"` // see log.first
	Start int64     `json:"start"` // the offset of the text in this file
	End   int64     `json:"end"`
	At    time.Time `json:"at"`
	Note  string    `json:"note"`
}

type file struct {
	header
	key     provisioning.ExternalKey
	path    string
	keyLine []byte
	exists  bool
}

func newFile(dir string, key provisioning.ExternalKey, first, start int64) *file {
	keyLine, _ := json.Marshal(key) // it has only strings and a number
	return &file{header: header{First: first, Start: start, End: start}, key: key,
		path: filepath.Join(dir, key.Token()+extension), keyLine: append(keyLine, '\n')}
}

// size returns the length of the text. f may be nil.
func (f *file) size() int64 {
	if f == nil {
		return 0
	}
	return f.End - f.Start
}

// position returns where an offset is in the file.
func (f *file) position(offset int64) int64 {
	return headerSize + int64(len(f.keyLine)) + offset - f.Start
}

func (h header) encode() ([]byte, error) {
	text, err := json.Marshal(h)
	if err == nil && len(text) >= headerSize {
		err = errors.New("the note is too long")
	}
	return fmt.Appendf(nil, "%-*s\n", headerSize-1, text), err
}

func readFiles(dir string) (files []*file, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), extension) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		if f, fileErr := readFile(path); fileErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", path, fileErr))
		} else {
			files = append(files, f)
		}
	}
	return files, err
}

func readFile(path string) (*file, error) {
	in, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	f, lines := &file{path: path, exists: true}, bufio.NewReader(in)
	first, firstErr := lines.ReadBytes('\n')
	f.keyLine, err = lines.ReadBytes('\n')
	if err = errors.Join(firstErr, err); err == nil {
		err = errors.Join(json.Unmarshal(first, &f.header), json.Unmarshal(f.keyLine, &f.key))
	}
	if err != nil {
		return nil, err
	}
	if len(first) != headerSize || f.Start < f.First || f.End < f.Start {
		return nil, errors.New("the header is damaged")
	}
	info, err := in.Stat()
	if err == nil && info.Size() < f.position(f.End) { // a power cut has taken the end, so the note is void
		f.End, f.Note = f.End-(f.position(f.End)-info.Size()), ""
	}
	return f, err
}

// append changes f only if it succeeds.
func (f *file) append(lines []byte, at time.Time, note string) error {
	next := f.header
	next.End, next.At, next.Note = f.End+int64(len(lines)), at, note
	if !f.exists {
		return f.replace(next, lines)
	}
	head, err := next.encode()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(f.path, os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s: %w", f.path, errFileGone)
	} else if err != nil {
		return err
	}
	if _, err = out.WriteAt(lines, f.position(f.End)); err == nil {
		_, err = out.WriteAt(head, 0)
	}
	if err = errors.Join(err, out.Close()); err == nil {
		f.header = next
	}
	return err
}

// replace writes the whole file, and changes f only if it succeeds.
func (f *file) replace(next header, lines []byte) error {
	head, err := next.encode()
	if err == nil {
		err = os.MkdirAll(filepath.Dir(f.path), 0o700)
	}
	if err != nil {
		return err
	}
	draft := f.path + ".new"
	if err = os.WriteFile(draft, bytes.Join([][]byte{head, f.keyLine, lines}, nil), 0o600); err == nil {
		err = os.Rename(draft, f.path)
	}
	if err != nil {
		return errors.Join(err, removeIfThere(draft))
	}
	f.header, f.exists = next, true
	return nil
}

// shorten keeps the last lines, up to most bytes.
func (f *file) shorten(most int64) error {
	end, err := f.readLines(f.End-most, most)
	if err != nil {
		return err
	}
	end = fromNextLine(end)
	next := f.header
	next.Start = f.End - int64(len(end))
	return f.replace(next, end)
}

// readLines reads most bytes from an offset, and then the rest of the line.
func (f *file) readLines(from, most int64) ([]byte, error) {
	in, err := os.Open(f.path)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	text := bufio.NewReader(io.NewSectionReader(in, f.position(from), f.End-from))
	lines := make([]byte, min(most, f.End-from))
	if _, err := io.ReadFull(text, lines); err != nil {
		return nil, err
	}
	rest, err := text.ReadBytes('\n')
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return append(lines, rest...), err
}

func (f *file) remove() error { return removeIfThere(f.path) }

func removeIfThere(path string) error {
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// fromNextLine drops the first line, whose beginning may be missing.
func fromNextLine(text []byte) []byte {
	_, rest, _ := bytes.Cut(text, []byte("\n"))
	return rest
}
