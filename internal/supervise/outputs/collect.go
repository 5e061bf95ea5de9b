// This file joins the archives of a delivery. The first has the outputs. The others have the files to which links among those
// lead, under the name of their directory, and what the machine has collected from its working directory.
//
// The machine only expands the patterns, and sends archives of the matches one after the other. So a path may come twice, and
// may be a file that was shipped to it.

package outputs

import (
	"archive/tar"
	"bufio"
	"bytes"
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
	// HasChangeTimes says that a list precedes the archives; see leftovers.go.
	HasChangeTimes bool
}

type collector struct {
	*Collection
	*unpacker
	leftovers leftovers
	seen      map[string]bool // the collected files and directories
	surplus   []string        // those of them that are no result of this run; a hard link may still need one
	followed  map[string]bool // the links among the outputs whose files have come
	repeats   quota           // ends a stream that only repeats itself

	// Links are created last, because a later archive may still bring what one leads to under the same name.
	outputLinks []*tar.Header
	links       map[string]*tar.Header
}

func newCollector(c *Collection, u *unpacker) *collector {
	return &collector{Collection: c, unpacker: u, leftovers: leftovers{reusedAt: c.ReusedAt}, repeats: quota{limit: u.quota.limit},
		seen: make(map[string]bool), followed: make(map[string]bool), links: make(map[string]*tar.Header)}
}

func (c *collector) read(body io.Reader) error {
	archives := bufio.NewReaderSize(body, maxTimeLine)
	if c.HasChangeTimes {
		if err := c.leftovers.readChangeTimes(archives, c.quota.limit); err != nil {
			return err
		}
	}
	for add := c.addOutput; ; add = c.addLater {
		if err := c.readArchive(archives, add); err != nil {
			return err
		}
		if err := skipPadding(archives); errors.Is(err, io.EOF) {
			return c.finish()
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

// addLater tells the two kinds of later entries apart. The name of a collected one begins with "./".
func (c *collector) addLater(header *tar.Header, content io.Reader) error {
	name, isFollowed := strings.CutPrefix(header.Name, outputsName+"/")
	if !isFollowed {
		return c.addCollected(header, content)
	}
	header.Name, header.Linkname = name, strings.TrimPrefix(header.Linkname, outputsName+"/")
	err := c.add(header, content)
	if err == nil {
		c.followed[strings.Clone(path.Clean(name))] = true
	}
	return err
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
	name = strings.Clone(name)
	switch err := c.add(header, content); {
	case errors.Is(err, nameTaken) && header.Typeflag == tar.TypeReg:
		if err := c.acceptCopy(name, content); err != nil {
			return err
		}
		c.seen[name] = true
		return c.repeats.charge(header.Size)
	case err != nil:
		return err
	}
	c.seen[name] = true
	isShipped := header.Typeflag == tar.TypeReg && isUnchanged()
	if isShipped || header.Typeflag != tar.TypeDir && c.leftovers.take(name, header.ModTime) {
		c.surplus = append(c.surplus, name)
		c.quota.refund(header.Size)
	}
	return nil
}

// acceptCopy returns nameTaken unless the outputs have a file with the same name and content as a collected one.
func (c *collector) acceptCopy(name string, content io.Reader) error {
	local := filepath.FromSlash(name)
	if info, err := c.root.Lstat(local); err != nil || !info.Mode().IsRegular() {
		return nameTaken
	}
	file, err := c.root.Open(local)
	if err != nil {
		return err
	}
	defer file.Close()
	stored, collected := sha256.New(), sha256.New()
	if _, err := io.Copy(stored, file); err != nil {
		return err
	}
	if _, err := io.Copy(collected, content); err != nil {
		return err
	}
	if !bytes.Equal(stored.Sum(nil), collected.Sum(nil)) {
		return nameTaken
	}
	return nil
}

func (c *collector) isCollected(name string) bool {
	return slices.ContainsFunc(c.Patterns, func(pattern string) bool { return Covers(pattern, name) })
}

// leavesCollection reports whether a link in a collected directory leads to a part of the working directory that stays behind.
func (c *collector) leavesCollection(link *tar.Header) bool {
	dir := path.Dir(link.Name)
	target := path.Join(dir, link.Linkname)
	isInCollectedDir := c.seen[dir]
	targetArrives := c.seen[target] || c.isCollected(target)
	return !path.IsAbs(link.Linkname) && isInCollectedDir && !targetArrives
}

func (c *collector) finish() error {
	for _, name := range c.surplus {
		if err := c.root.Remove(filepath.FromSlash(name)); err != nil {
			return withoutPath(err)
		}
	}
	links := slices.DeleteFunc(c.outputLinks, func(link *tar.Header) bool { return c.followed[link.Name] })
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
		var outcome error = badLink
		if c.links[link.Name] != link || !c.leavesCollection(link) {
			outcome = c.add(link, nil)
		}
		if err := c.noteOutcome(link, outcome); err != nil {
			return err
		}
	}
	return nil
}
