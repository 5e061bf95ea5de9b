// Package shell has the parts that the scripts of phonehome, members and agents share. Each script carries its own
// copy, because a machine may fetch them from different releases. [LogReader] classifies the lines of their logs.
package shell

import (
	_ "embed"
	"regexp"
)

var (
	// Processes says which processes belong to a program, and how they stop.
	//
	//go:embed processes.sh
	Processes string
	// Files has the files that the scripts of phonehome and members share, and lets a script go on after its own death.
	//
	//go:embed files.sh
	Files string
)

var filler = regexp.MustCompile(`(?m)^\t*(#.*\n|\n)?`)

// Compact returns a script without its comment lines, empty lines and indentation.
func Compact(source string) string { return filler.ReplaceAllString(source, "") }
