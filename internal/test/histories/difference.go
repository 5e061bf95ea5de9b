// This file shows where two transcripts begin to differ.

package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

const (
	linesBefore = 12
	linesAfter  = 4
	lineWidth   = 240 // a snapshot is one line of many kilobytes
)

// difference is a history whose transcripts differ.
type difference struct {
	seed          int
	base, working []string
}

// firstLine returns the index of the first line that differs.
func (d *difference) firstLine() int { return commonPrefix(d.base, d.working) }

// String shows the first line that differs, and some lines around it.
func (d *difference) String() string {
	first := d.firstLine()
	column := 0
	if first < len(d.base) && first < len(d.working) {
		column = commonPrefix([]byte(d.base[first]), []byte(d.working[first]))
	}
	var text strings.Builder
	fmt.Fprintf(&text, "The history with seed %d differs in line %d, column %d (- base, + working tree):\n\n", d.seed, first+1, column+1)
	for _, line := range d.base[max(first-linesBefore, 0):first] {
		fmt.Fprintln(&text, " ", excerpt(line, 0))
	}
	show := func(mark string, lines []string) {
		for i, line := range lines[:min(1+linesAfter, len(lines))] {
			if i == 0 {
				fmt.Fprintln(&text, mark, excerpt(line, column))
			} else {
				fmt.Fprintln(&text, mark, excerpt(line, 0))
			}
		}
	}
	show("-", d.base[first:])
	show("+", d.working[first:])
	return text.String()
}

// save writes both transcripts to dir.
func (d *difference) save(dir string) error {
	write := func(name string, lines []string) error {
		return os.WriteFile(filepath.Join(dir, name), []byte(strings.Join(lines, "\n")), 0o644)
	}
	return errors.Join(write("base.txt", d.base), write("working.txt", d.working))
}

// excerpt shortens a long line. It keeps its start, which has the time and the topic, and the text around column.
func excerpt(line string, column int) string {
	const head, lead = 60, 90
	if column > head+lead {
		line = line[:head] + " ... " + line[column-lead:]
	}
	if len(line) > lineWidth {
		line = line[:lineWidth] + " ..."
	}
	return line
}

func commonPrefix[T comparable](a, b []T) int {
	n := 0
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
