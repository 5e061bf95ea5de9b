package archive

import (
	"errors"
	"fmt"
	"strings"
)

var (
	// ErrChanged means that a file was written while [Pack] read it.
	ErrChanged = errors.New("it has changed while it was read")
	// ErrName means that a machine cannot install a file under its name.
	ErrName = errors.New("a name must be UTF-8 without a newline, and must not begin with " + reservedPrefix)
	// ErrTooMany means that a tree has too many files, directories and links.
	ErrTooMany = fmt.Errorf("there are more than %d files", maxEntries)
	// ErrNotStored means that the store lacks an archive, or a part of it.
	ErrNotStored = errors.New("the store does not have the whole archive")
)

// File is a path with its size in bytes before compression.
type File struct {
	Path string
	Size int64
}

// TooLargeError is the error of [Pack] for files that exceed a limit on their size.
type TooLargeError struct {
	Size    int64  // of all files before compression
	Largest []File // files and directories, the largest first
}

func (e *TooLargeError) Error() string {
	var names []string
	for _, f := range e.Largest {
		names = append(names, fmt.Sprintf("%s (%s)", f.Path, mebibytes(f.Size)))
	}
	return fmt.Sprintf("the files have %s, and the limit is %d MiB when packed and %d MiB before; the largest are %s",
		mebibytes(e.Size), MaxSize>>20, maxUnpacked>>20, strings.Join(names, ", "))
}

func mebibytes(size int64) string { return fmt.Sprintf("%.1f MiB", float64(size)/(1<<20)) }
