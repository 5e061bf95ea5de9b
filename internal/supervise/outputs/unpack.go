// This file unpacks an untrusted tar stream into an empty directory.

package outputs

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	// maxPath and maxName are the longest path and the longest element, in bytes, that both Linux and macOS accept.
	maxPath, maxName = 1023, 255
	// outputsName is the last element of $SWACTOR_OUTPUTS on a machine.
	outputsName = ".swactor-outputs"
)

// An omission is the reason why an entry is left out. It does not fail the delivery.
type omission string

func (o omission) Error() string { return string(o) }

const (
	badName     omission = "the name leads outside the directory, or is not valid on this host"
	badLink     omission = "the link could lead out of what is delivered"
	badHardLink omission = "it is a hard link to no file of this delivery"
	badType     omission = "it is not a file, a directory or a link"
	nameTaken   omission = "another entry has its name, or the name of its directory"
)

type unpacker struct {
	root    *os.Root
	quota   *quota
	buffer  []byte
	lastDir string // is known to be a directory, with no link in its path
	leftOut shortList
	hasLoss bool
}

// unpack creates dir in parent, fills it from body, and syncs it.
func unpack(parent *os.Root, dir string, body *stream, quota *quota, collection *Collection) (Receipt, error) {
	if err := parent.MkdirAll(dir, dirMode); err != nil {
		return Receipt{}, err
	}
	root, err := parent.OpenRoot(dir)
	if err != nil {
		return Receipt{}, err
	}
	defer root.Close()

	c := newCollector(collection, &unpacker{root: root, quota: quota, buffer: make([]byte, 64<<10)})
	if err := c.read(body); err != nil {
		return Receipt{}, err
	}
	return Receipt{LeftOut: c.leftOut.lines(), HasLoss: c.hasLoss, Leftovers: c.leftovers.lines()}, syncTree(root, ".")
}

// readArchive calls add for each entry of one archive.
func (u *unpacker) readArchive(body io.Reader, add func(*tar.Header, io.Reader) error) error {
	for archive := tar.NewReader(body); ; {
		header, err := archive.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil && !errors.Is(err, tar.ErrInsecurePath) {
			return err
		}
		if err := u.noteOutcome(header, add(header, archive)); err != nil {
			return err
		}
	}
}

// noteOutcome lists an omission, and returns any other error with the name of its entry.
func (u *unpacker) noteOutcome(header *tar.Header, err error) error {
	if reason, ok := errors.AsType[omission](err); ok {
		u.leftOut.add(header.Name, string(reason))
		u.hasLoss = u.hasLoss || reason != badType
		err = u.quota.charge(header.Size) // or a stream of such entries would never end
	}
	if err != nil {
		return fmt.Errorf("%.200q: %w", header.Name, withoutPath(err))
	}
	return nil
}

// add stores one entry, or returns an omission.
func (u *unpacker) add(header *tar.Header, content io.Reader) error {
	name, ok := localName(header.Name)
	if !ok {
		return badName
	}
	if header.Typeflag == tar.TypeDir {
		return u.addDir(name)
	}
	if err := u.addDir(filepath.Dir(name)); err != nil {
		return err
	}
	if _, err := u.root.Lstat(name); err == nil {
		return nameTaken
	}
	switch header.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		return u.addFile(name, header, content)
	case tar.TypeSymlink:
		return u.addLink(name, header.Linkname)
	case tar.TypeLink:
		return u.addHardLink(name, header)
	}
	return badType
}

// addDir creates a directory and its parents. It follows no link, so an entry is as deep in the tree as its name says.
func (u *unpacker) addDir(name string) error {
	if name == "." || name == u.lastDir {
		return nil
	}
	if err := u.addDir(filepath.Dir(name)); err != nil {
		return err
	}
	switch info, err := lookUp(u.root, name); {
	case err != nil:
		return err
	case info == nil:
		if err := u.admit(0); err != nil {
			return err
		}
		if err := u.root.Mkdir(name, dirMode); err != nil {
			return err
		}
	case !info.IsDir():
		return nameTaken
	}
	u.lastDir = name
	return nil
}

func (u *unpacker) addFile(name string, header *tar.Header, content io.Reader) error {
	if err := u.admit(header.Size); err != nil {
		return err
	}
	// The owner can always read the file. Nobody else can write it, and it is never setuid.
	file, err := u.root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fs.FileMode(header.Mode)&0o755|0o600)
	if err != nil {
		return err
	}
	if _, err = io.CopyBuffer(sparingWriter{file, u.root.Name()}, content, u.buffer); err == nil {
		// Some network file systems refuse to set times, which is no reason to lose the file.
		_ = u.root.Chtimes(name, time.Time{}, header.ModTime)
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

func (u *unpacker) addLink(name, target string) error {
	if _, inside, isInside := strings.Cut(target+"/", "/"+outputsName+"/"); isInside && path.IsAbs(target) {
		target = relativeTarget(name, inside)
	}
	if !staysInside(name, target) {
		return badLink
	}
	if err := u.admit(0); err != nil {
		return err
	}
	if err := u.root.Symlink(filepath.FromSlash(target), name); err != nil {
		return omission("this host cannot create the link: " + withoutPath(err).Error())
	}
	return nil
}

// relativeTarget returns the target of a link at name that leads to a path of the delivery.
func relativeTarget(name, inside string) string {
	return path.Clean("./" + strings.Repeat("../", strings.Count(name, string(filepath.Separator))) + inside)
}

// addHardLink stores a copy, which works on every file system.
func (u *unpacker) addHardLink(name string, header *tar.Header) error {
	target, ok := localName(header.Linkname)
	if !ok {
		return badHardLink
	}
	info, err := u.root.Lstat(target)
	if err != nil || !info.Mode().IsRegular() {
		return badHardLink
	}
	file, err := u.root.Open(target)
	if err != nil {
		return err
	}
	defer file.Close()
	return u.addFile(name, &tar.Header{Size: info.Size(), Mode: header.Mode, ModTime: header.ModTime}, file)
}

// admit returns an error unless both the limit and the disk have room for another entry of this size.
func (u *unpacker) admit(size int64) error {
	if err := u.quota.charge(size); err != nil {
		return err
	}
	return checkRoom(u.root.Name(), size)
}

// localName converts a name of the archive to a clean path on this host. It refuses absolute names and any "..".
func localName(name string) (local string, ok bool) {
	isBad := func(element string) bool {
		return element == ".." || len(element) > maxName || strings.ContainsRune(element, filepath.Separator)
	}
	if len(name) > maxPath || slices.ContainsFunc(strings.Split(name, "/"), isBad) {
		return "", false
	}
	return filepath.Clean(name), filepath.IsLocal(name)
}

// staysInside reports whether a link at name leads to a place inside the tree, whatever links are added later.
//
// It is not enough that the cleaned path is inside: if "a" links to ".", then "a/.." is outside. So a target may climb
// only at its beginning, where it passes through the real directories above the link.
func staysInside(name, target string) bool {
	rest := strings.TrimPrefix(target, "./") + "/."
	for range strings.Count(name, string(filepath.Separator)) {
		rest = strings.TrimPrefix(rest, "../")
	}
	_, ok := localName(rest)
	return ok
}

// withoutPath strips the path from an error of the file system, because a machine has chosen its characters.
func withoutPath(err error) error {
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		return e.Err
	}
	if e, ok := errors.AsType[*os.LinkError](err); ok {
		return e.Err
	}
	return err
}
