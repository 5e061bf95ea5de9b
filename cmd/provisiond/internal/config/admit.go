// This file separates reading a text from admitting it.
//
// A store keeps earlier files, which are read again at each start, and the file on the disk is applied at each start too.
// If either could be refused, a release with a stricter check would leave a running fleet without its service. So
// reading fails only for a text whose meaning is unknown, such as one with an unknown key. Whatever else a reader reports
// with [reader.fault] is a mistake, which keeps out a new text, and is a warning in one that is in force.
//
// A check may therefore become stricter in any release, as long as it only reports. What is read must not depend on it.

package config

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
)

// Parse reads a new configuration. It opens no file and makes no call. path names the file in errors, and
// relative names lie beside it. After mistakes in the text, the error is an [*Error] with all of them.
func Parse(text []byte, path string) (*File, error) {
	f, err := ParseStored(text, path)
	if err == nil {
		err = f.Mistakes()
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// ParseStored is like [Parse] for a text that a release has admitted. It fails only if the text cannot be read, and
// the mistakes are among the [File.Warnings].
func ParseStored(text []byte, path string) (*File, error) { return parse(text, path, nil) }

// Mistakes returns the [*Error] for which a file is refused if its text is new, or nil.
func (f *File) Mistakes() error { return sorted(slices.Clone(f.mistakes)) }

// Read parses the file at a path as a new one.
func Read(path string) (*File, error) {
	text, err := readAtMost(path, MaxSize+1)
	if err != nil {
		return nil, err
	}
	return Parse(text, path)
}

// Load returns the file at a path, unless it has mistakes and is not the text in force. It calls inForce only if there
// are mistakes. That gets the file in order to find its store, and returns nil if no file is stored.
func Load(path string, inForce func(*File) ([]byte, error)) (*File, error) {
	text, err := readAtMost(path, MaxSize+1)
	if err != nil {
		return nil, ExplainMissing(err, path)
	}
	f, err := ParseStored(text, path)
	if err != nil || len(f.mistakes) == 0 {
		return f, err
	}
	switch stored, err := inForce(f); {
	case err != nil:
		return nil, errors.Join(f.Mistakes(), fmt.Errorf("cannot tell whether this text is in force, and so may run as it is: %w", err))
	case !bytes.Equal(stored, text):
		return nil, f.Mistakes()
	}
	return f, nil
}

// admitted warns of the mistakes of a text that is in force.
func (w *warner) admitted() {
	for _, mistake := range w.mistakes {
		w.warnAt(mistake.Line, mistake.Key, mistake.Problem+". The file runs as it is, but its next edit has to correct this")
	}
}
