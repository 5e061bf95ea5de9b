package main

import (
	"bufio"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// point is a subject at a number of nodes. n is 0 for benchmarks without N.
type point struct {
	subject string // name of the benchmark without N
	n       int
}

// metrics holds the values of one line by unit.
type metrics map[string]float64

// round holds the results of one round.
type round map[point]metrics

// parse reads the output of a test binary into a round. It skips lines that are
// not results. A failure is an error.
func (r round) parse(output io.Reader) error {
	lines := bufio.NewScanner(output)
	for lines.Scan() {
		line := lines.Text()
		fields := strings.Fields(line)
		switch {
		case len(fields) == 0:
		case fields[0] == "FAIL", fields[0] == "---" && len(fields) > 1 && fields[1] == "FAIL:", fields[0] == "panic:":
			return fmt.Errorf("a benchmark failed: %s", line)
		case strings.HasPrefix(fields[0], "Benchmark") && len(fields) > 1:
			if err := r.add(fields); err != nil {
				return fmt.Errorf("%w in %q", err, line)
			}
		}
	}
	return lines.Err()
}

// add parses a line: a name, the number of runs, and pairs of value and unit.
func (r round) add(fields []string) error {
	at := point{subject: strings.TrimPrefix(fields[0], "Benchmark")}
	if name, size, ok := strings.Cut(at.subject, "/N="); ok {
		size, _, _ = strings.Cut(size, "-") // remove the number of CPUs, which is there if it is not 1
		n, err := strconv.Atoi(size)
		if err != nil {
			return err
		}
		at = point{name, n}
	}
	if _, twice := r[at]; twice {
		return fmt.Errorf("%v is measured twice", at)
	}
	if len(fields)%2 != 0 {
		return fmt.Errorf("a value without a unit")
	}
	found := metrics{}
	for i := 2; i < len(fields); i += 2 {
		value, err := strconv.ParseFloat(fields[i], 64)
		if err != nil {
			return err
		}
		found[fields[i+1]] = value
	}
	r[at] = found
	return nil
}
