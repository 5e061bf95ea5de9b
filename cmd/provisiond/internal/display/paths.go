// This file shortens a list of paths.

package display

import (
	"fmt"
	"strings"
)

const mostPaths = 20

// Paths returns a list of relative paths for a sentence. If they are many, it counts those of each top directory, so that
// one large directory does not hide the rest.
func Paths(paths []string) string {
	if len(paths) > mostPaths {
		paths = countByDirectory(paths)
	}
	text := OneLine(strings.Join(paths[:min(len(paths), mostPaths)], ", "))
	if len(paths) > mostPaths {
		text += fmt.Sprintf(" and %d more", len(paths)-mostPaths)
	}
	return text
}

func countByDirectory(paths []string) (items []string) {
	position, count := make(map[string]int), make(map[string]int)
	for _, path := range paths {
		top, _, _ := strings.Cut(path, "/")
		if count[top]++; count[top] == 1 {
			position[top], items = len(items), append(items, path)
		} else {
			items[position[top]] = fmt.Sprintf("%d paths in %s/", count[top], top)
		}
	}
	return items
}
