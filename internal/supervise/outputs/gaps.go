// This file says what a person would look for in vain among the outputs of a share.

package outputs

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Gaps looks at all that the share of d has received. It returns a printable line for each pattern without a file, and for each
// link that leads nowhere. Without patterns, it has one if no file has arrived.
func Gaps(d Delivery) ([]string, error) {
	var unmatched []string
	if d.Collection != nil {
		unmatched = slices.Clone(d.Collection.Patterns)
	}
	var broken shortList
	share, isEmpty := d.sharePrefix(), true
	err := filepath.WalkDir(share, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return withoutPath(err)
		}
		name := filepath.ToSlash(file[len(share):])
		unmatched = slices.DeleteFunc(unmatched, func(pattern string) bool { return Covers(pattern, name) })
		if entry.Type().IsRegular() {
			isEmpty = false
		} else if _, err := os.Stat(file); err != nil {
			broken.add(name, "the link leads nowhere")
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	var lines []string
	for _, pattern := range unmatched {
		lines = append(lines, fmt.Sprintf("%.200q: no new or changed file matches it", pattern))
	}
	if isEmpty && !d.MayBeEmpty && len(lines) == 0 {
		lines = append(lines, "no file has arrived")
	}
	return append(lines, broken.lines()...), nil
}

// HasFile reports whether a regular file is below a directory.
func HasFile(dir string) (found bool, err error) {
	err = filepath.WalkDir(dir+string(filepath.Separator), func(_ string, entry fs.DirEntry, err error) error {
		if found = err == nil && entry.Type().IsRegular(); found {
			return fs.SkipAll
		}
		return withoutPath(err)
	})
	return found, err
}

// sharePrefix returns the directory of the share, with a final separator.
func (d Delivery) sharePrefix() string {
	return filepath.Join(RunDir(d.Dir, d.Group, d.Run), strconv.Itoa(d.Index)) + string(filepath.Separator)
}

// Covers reports whether a pattern matches a file, or a directory above it. As in a shell, no wildcard matches a leading dot.
func Covers(pattern, name string) bool {
	wanted, elements := strings.Split(pattern, "/"), strings.Split(name, "/")
	return pattern == "." || slices.EqualFunc(wanted, elements[:min(len(wanted), len(elements))], func(pattern, element string) bool {
		matches, _ := path.Match(pattern, element) // CheckPattern has accepted it
		return matches && strings.HasPrefix(pattern, ".") == strings.HasPrefix(element, ".")
	})
}

// maxListed is how many entries a shortList names.
const maxListed = 20

// A shortList names the first entries that have a problem, and counts the others.
type shortList struct {
	first []string
	more  int
}

func (l *shortList) add(name, problem string) {
	if len(l.first) == maxListed {
		l.more++
		return
	}
	l.first = append(l.first, fmt.Sprintf("%.200q: %s", name, problem))
}

func (l *shortList) lines() []string {
	if l.more == 0 {
		return l.first
	}
	return append(l.first, fmt.Sprintf("and %d more", l.more))
}
