// This file gives the files of a commit the paths that they have in the checkout.

package main

import (
	"fmt"
	"strings"
)

// A move is a directory whose path has changed since a release.
type move struct{ from, to string }

func parseMoves(text string) ([]move, error) {
	var moves []move
	for i, line := range strings.Split(text, "\n") {
		paths := strings.Fields(line)
		if len(paths) == 0 || strings.HasPrefix(paths[0], "#") {
			continue
		}
		if len(paths) != 2 {
			return nil, fmt.Errorf("%s:%d: want the old and the new path of a directory", movesFile, i+1)
		}
		moves = append(moves, move{from: paths[0], to: paths[1]})
	}
	return moves, nil
}

// relocate returns the tree after the moves. In Go files it also rewrites the imports of the moved packages, and
// relative paths that lead into them, such as "../internal/shell/*.sh". The lines keep their numbers.
func (all files) relocate(moves []move) files {
	var pairs []string
	for _, m := range moves {
		pairs = append(pairs, modulePath+"/"+m.from+`"`, modulePath+"/"+m.to+`"`)
		pairs = append(pairs, "../"+m.from+"/", "../"+m.to+"/")
	}
	references := strings.NewReplacer(pairs...)

	relocated := files{}
	for name, f := range all {
		if strings.HasSuffix(name, ".go") {
			f.data = []byte(references.Replace(string(f.data)))
		}
		relocated[newPath(name, moves)] = f
	}
	return relocated
}

func newPath(name string, moves []move) string {
	for _, m := range moves {
		if rest, ok := strings.CutPrefix(name, m.from+"/"); ok {
			return m.to + "/" + rest
		}
	}
	return name
}
