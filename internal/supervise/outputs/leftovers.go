// This file names the collected files that an earlier run has probably left on a kept machine.
//
// They are delivered all the same, because a run may have resumed from them, or found them up to date.

package outputs

import (
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
)

// maxLeftovers is how many files Leftovers names. It counts the others.
const maxLeftovers = 5

// Leftovers returns a printable line about the collected files in the share of d that were last modified before their run began.
// It returns "" if there are none, or if the machine has had no earlier run.
func Leftovers(d Delivery) (string, error) {
	c := d.Collection
	if c == nil || c.ReusedAt.IsZero() {
		return "", nil
	}
	var named []string
	share, count := d.sharePrefix(), 0
	err := filepath.WalkDir(share, func(file string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return withoutPath(err)
		}
		name := filepath.ToSlash(file[len(share):])
		if !slices.ContainsFunc(c.Patterns, func(pattern string) bool { return Covers(pattern, name) }) {
			return nil
		}
		info, err := entry.Info()
		if err == nil && info.ModTime().Before(c.ReusedAt) {
			if count++; count <= maxLeftovers {
				named = append(named, fmt.Sprintf("%.200q", name))
			}
		}
		return withoutPath(err)
	})
	if err != nil || count == 0 {
		return "", err
	}
	text := strings.Join(named, ", ")
	if count > maxLeftovers {
		text += fmt.Sprintf(" and %d more", count-maxLeftovers)
	}
	return text + ": what has arrived is older than this run, so an earlier run on the same machine has probably left it", nil
}
