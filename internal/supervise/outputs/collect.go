// This file unpacks what a machine has collected from its working directory.
//
// The machine only expands the patterns, and sends archives of the matches one after the other. So a path may come twice, and
// may be a file that was shipped to it.

package outputs

import (
	"archive/tar"
	"bufio"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// CheckPattern returns an error whose text follows the pattern in a sentence. It accepts only what all shells and package
// path read alike.
func CheckPattern(pattern string) error {
	switch {
	case pattern == "":
		return errors.New("is empty")
	case !fs.ValidPath(path.Clean(pattern)), strings.HasPrefix(pattern, "~"):
		return errors.New("is not inside the working directory")
	case strings.Contains(pattern, "**"):
		return errors.New("has **; name a directory to collect all that is below it")
	case strings.ContainsAny(pattern, `[{\$`), strings.HasPrefix(pattern, "!"):
		return errors.New("has special characters other than * and ?")
	}
	return nil
}

// CleanPatterns returns patterns as a machine and [Gaps] need them.
func CleanPatterns(patterns []string) (clean []string) {
	for _, pattern := range patterns {
		clean = append(clean, path.Clean(pattern))
	}
	return clean
}

// A Collection describes the part of a delivery that comes from the working directory.
type Collection struct {
	Patterns []string
	WorkDir  string            // on the machine
	Shipped  map[string]string // the sums of package archive
	// ReusedAt is when the run began by the clock of the machine, if that has had an earlier run. Otherwise it is zero.
	ReusedAt time.Time
}

type collector struct {
	*Collection
	*unpacker
	seen      map[string]bool // the collected files and directories
	unchanged []string        // those of them that are as they were shipped; a hard link may still need one
	repeats   quota           // ends a stream that only repeats itself

	// Links are created last, because a pattern may still bring what one leads to under the same name.
	outputLinks []*tar.Header
	links       map[string]*tar.Header
}

func (c *Collection) unpack(u *unpacker, body io.Reader) error {
	k := collector{Collection: c, unpacker: u, seen: make(map[string]bool), links: make(map[string]*tar.Header), repeats: quota{limit: u.quota.limit}}
	archives := bufio.NewReader(body)
	for add := k.addOutput; ; add = k.addCollected {
		if err := u.readArchive(archives, add); err != nil {
			return err
		}
		if err := skipPadding(archives); errors.Is(err, io.EOF) {
			return k.finish()
		} else if err != nil {
			return err
		}
	}
}

// skipPadding reads up to the next archive. At the end of the request, the error wraps io.EOF.
func skipPadding(r *bufio.Reader) error {
	for range maxPadding {
		if b, err := r.ReadByte(); err != nil {
			return err
		} else if b != 0 {
			return r.UnreadByte()
		}
	}
	return tar.ErrHeader
}

func (c *collector) addOutput(header *tar.Header, content io.Reader) error {
	if header.Typeflag != tar.TypeSymlink {
		return c.add(header, content)
	}
	link, err := c.putOff(header)
	if err == nil {
		c.outputLinks = append(c.outputLinks, link)
	}
	return err
}

// putOff returns what has to stay in memory of a link. The quota bounds that until finish.
func (c *collector) putOff(header *tar.Header) (*tar.Header, error) {
	if _, ok := localName(header.Name); !ok {
		return nil, badName
	}
	if len(header.Linkname) > maxPath {
		return nil, badLink
	}
	return &tar.Header{Typeflag: tar.TypeSymlink, Name: strings.Clone(path.Clean(header.Name)), Linkname: strings.Clone(header.Linkname)}, c.quota.charge(0)
}

func (c *collector) addCollected(header *tar.Header, content io.Reader) error {
	name, isLink := path.Clean(header.Name), header.Typeflag == tar.TypeSymlink
	sum := sha256.New()
	isUnchanged := func() bool { return c.Shipped[name] == fmt.Sprintf("%x", sum.Sum(nil)) }
	if isLink {
		sum.Write([]byte(header.Linkname + "\n"))
	}
	switch {
	case c.seen[name], isLink && (c.links[name] != nil || isUnchanged()):
		return c.repeats.charge(header.Size / int64(max(1, len(c.Patterns))))
	case isLink:
		link, err := c.putOff(header)
		if err == nil {
			c.links[link.Name] = link
		}
		return err
	case c.Shipped[name] != "":
		content = io.TeeReader(content, sum)
	}
	if err := c.add(header, content); err != nil {
		return err
	}
	if c.seen[strings.Clone(name)] = true; header.Typeflag == tar.TypeReg && isUnchanged() {
		c.unchanged = append(c.unchanged, name)
		c.quota.refund(header.Size)
	}
	return nil
}

func (c *collector) finish() error {
	for _, name := range c.unchanged {
		if err := c.root.Remove(filepath.FromSlash(name)); err != nil {
			return withoutPath(err)
		}
	}
	links := c.outputLinks
	for _, name := range slices.Sorted(maps.Keys(c.links)) {
		if !c.seen[name] {
			links = append(links, c.links[name])
		}
	}
	for _, link := range links {
		c.quota.refund(0)
		if inside, isInside := strings.CutPrefix(path.Clean(link.Linkname), c.WorkDir+"/"); isInside && c.seen[inside] {
			if inside == link.Name { // what it leads to has taken its place
				continue
			}
			link.Linkname = relativeTarget(filepath.FromSlash(link.Name), inside)
		}
		if err := c.noteOutcome(link, c.add(link, nil)); err != nil {
			return err
		}
	}
	return nil
}
