// Package archive packs the files of a program, keeps them in the store, and serves them to machines.
//
// An archive is a tar file with gzip compression. Its last entry is the manifest, which describes all others without
// their times and owners. The digest of the archive is that of the manifest, so it does not depend on the compressor.
// A machine compares two manifests to find the paths that an installation has to touch.
package archive

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Archive is an immutable tree of files. It is safe for concurrent use.
type Archive struct {
	packed   tarball
	manifest manifest
	digest   string
	leftOut  []string
	tree     func() (fs.FS, error)
}

// tarball is a compressed tar file in pieces, which it shares with memos and other archives.
type tarball [][]byte

func (c tarball) reader() io.Reader {
	var parts []io.Reader
	for _, piece := range c {
		parts = append(parts, bytes.NewReader(piece))
	}
	return io.MultiReader(parts...)
}

func newArchive(packed tarball, m manifest, leftOut []string) *Archive {
	a := &Archive{packed: packed, manifest: m, digest: sumOf(m.text()), leftOut: leftOut}
	a.tree = sync.OnceValues(a.unpack)
	return a
}

// Digest returns the SHA-256 of the manifest in hexadecimal, or "" if a is nil.
func (a *Archive) Digest() string {
	if a == nil {
		return ""
	}
	return a.digest
}

// Bytes returns a copy of the compressed tar file.
func (a *Archive) Bytes() []byte { return slices.Concat(a.packed...) }

// Size returns the length of [Archive.Bytes].
func (a *Archive) Size() (size int) {
	for _, piece := range a.packed {
		size += len(piece)
	}
	return size
}

// LeftOut returns the paths that [Pack] has left out. A directory stands for all that it holds. They are not stored, so
// an archive from [Load] has none.
func (a *Archive) LeftOut() []string {
	if a == nil {
		return nil
	}
	return slices.Clone(a.leftOut)
}

// Sums returns the SHA-256 of each file and link by its path, as the manifest has it. a may be nil.
func (a *Archive) Sums() map[string]string {
	if a == nil {
		return nil
	}
	sums := make(map[string]string)
	for _, e := range a.manifest {
		if e.kind != directory {
			sums[e.path] = e.sum
		}
	}
	return sums
}

// Modes returns the type and the permissions of each path, without unpacking anything.
func (a *Archive) Modes() map[string]fs.FileMode {
	types := map[kind]fs.FileMode{directory: fs.ModeDir, link: fs.ModeSymlink}
	modes := make(map[string]fs.FileMode)
	for _, e := range a.manifest {
		modes[e.path] = types[e.kind] | fs.FileMode(e.mode)
	}
	return modes
}

// Changes returns the sorted paths that were added, changed or removed since was. Either archive may be nil.
func (a *Archive) Changes(was *Archive) (paths []string) {
	count := make(map[entry]int)
	for _, side := range []*Archive{a, was} {
		if side != nil {
			for _, e := range side.manifest {
				count[e]++
			}
		}
	}
	for e, sides := range count {
		if sides == 1 {
			paths = append(paths, e.path)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths)
}

// Open implements [fs.FS]. The first call unpacks the whole archive in memory. A link is not followed, and reads as its target.
func (a *Archive) Open(name string) (fs.File, error) {
	tree, err := a.tree()
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return tree.Open(name)
}

// unpack converts to an uncompressed zip file, because the reader of that format is a file system.
func (a *Archive) unpack() (fs.FS, error) {
	var converted bytes.Buffer
	w := zip.NewWriter(&converted)
	err := walk(a.packed, func(h *tar.Header, content io.Reader) error {
		header := &zip.FileHeader{Name: h.Name, Modified: h.ModTime}
		header.SetMode(h.FileInfo().Mode())
		file, err := w.CreateHeader(header)
		if err == nil {
			_, err = io.Copy(file, io.MultiReader(content, strings.NewReader(h.Linkname)))
		}
		return err
	})
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, err
	}
	return zip.NewReader(bytes.NewReader(converted.Bytes()), int64(converted.Len()))
}

// walk visits each entry but the manifest, and fails unless the archive is whole.
func walk(packed tarball, visit func(*tar.Header, io.Reader) error) error {
	plain, err := gzip.NewReader(packed.reader())
	if err != nil {
		return err
	}
	for r := tar.NewReader(plain); ; {
		h, err := r.Next()
		if err == io.EOF {
			_, err = io.Copy(io.Discard, plain) // the checksum of gzip comes last
			return err
		}
		if err == nil && h.Name != manifestName {
			err = visit(h, r)
		}
		if err != nil {
			return err
		}
	}
}

// A download may take any time, as long as each piece is taken within pieceTimeout.
const pieceTimeout = time.Minute

// ServeHTTP sends the archive without copying it. It renews the server's write deadline while data flows.
func (a *Archive) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/gzip")
	w.Header().Set("Content-Length", strconv.Itoa(a.Size()))
	control := http.NewResponseController(w)
	for _, piece := range a.packed {
		_ = control.SetWriteDeadline(time.Now().Add(pieceTimeout)) // not every writer has deadlines
		if _, err := w.Write(piece); err != nil {
			return // the machine asks again
		}
	}
}
