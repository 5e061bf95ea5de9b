// This file defines the manifest. Stores and machines keep it, so its format cannot change.

package archive

import (
	"archive/tar"
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
)

const (
	// reservedPrefix begins the names that the scripts of a machine use for themselves.
	reservedPrefix = ".swactor-"
	manifestName   = reservedPrefix + "manifest"
)

type kind byte

const (
	directory kind = 'd'
	regular   kind = 'f'
	link      kind = 'l'
)

type entry struct {
	kind kind
	path string
	mode int64
	sum  string
}

type manifest []entry

// add reads the content of a file to its end.
func (m *manifest) add(h *tar.Header, content io.Reader) error {
	e := entry{path: strings.TrimSuffix(h.Name, "/"), mode: h.Mode}
	switch h.Typeflag {
	case tar.TypeDir:
		e.kind, e.sum = directory, "-"
	case tar.TypeSymlink:
		e.kind, e.sum = link, sumOf(h.Linkname+"\n")
	default:
		hash := sha256.New()
		if _, err := io.Copy(hash, content); err != nil {
			return err
		}
		e.kind, e.sum = regular, fmt.Sprintf("%x", hash.Sum(nil))
	}
	*m = append(*m, e)
	return nil
}

// text returns these lines, sorted by their bytes:
//
//	d - ./PATH      a directory
//	f SUM ./PATH    a file, with the SHA-256 of its content
//	l SUM ./PATH    a link, with the SHA-256 of its target and a newline
//	m MODE ./PATH   the octal mode of a directory or a file
//
// A mode has a line of its own, so that a new mode does not replace a file to which a machine has written.
func (m manifest) text() string {
	var lines []string
	for _, e := range m {
		lines = append(lines, fmt.Sprintf("%c %s ./%s", e.kind, e.sum, e.path))
		if e.kind != link {
			lines = append(lines, fmt.Sprintf("m %o ./%s", e.mode, e.path))
		}
	}
	slices.Sort(lines)
	return strings.Join(append(lines, ""), "\n")
}

func sumOf(text string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(text))) }
