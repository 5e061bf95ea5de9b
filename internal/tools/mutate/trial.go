// This file chooses the tests for each mutant, and their order.

package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

// fate is the result of testing a mutant.
type fate string

const (
	noticed  fate = "noticed"
	timedOut fate = "timed out" // counts as noticed
	survived fate = "SURVIVED"
)

// trial tests mutants, and learns meanwhile which tests notice them.
type trial struct {
	tests    []*test
	patience time.Duration

	mu      sync.Mutex
	records map[subject]record
}

// subject is a test with the mutants of one function or, if that is empty, with all mutants.
type subject struct {
	test     *test
	function string
}

type record struct{ tried, noticed float64 }

// chance estimates how often a test notices a mutant. The guess counts as much as one try.
func (r record) chance(guess float64) float64 { return (r.noticed + guess) / (r.tried + 1) }

// tryAll tests every mutant.
func tryAll(out io.Writer, o options, tests []*test, drawn []mutant) (survivors []mutant, late int, err error) {
	tr := &trial{tests: tests, patience: o.patience, records: make(map[subject]record)}
	err = inParallel(o.jobs, drawn, func(m mutant) error {
		began := time.Now()
		f, how, err := tr.try(m)
		if err != nil {
			return err
		}
		tr.mu.Lock()
		defer tr.mu.Unlock()
		switch f {
		case survived:
			survivors = append(survivors, m)
		case timedOut:
			late++
		}
		fmt.Fprintf(out, "%s\t%s\t%s\t%.1f s\n", f, m.name, how, time.Since(began).Seconds())
		return nil
	})
	slices.SortFunc(survivors, func(a, b mutant) int { return a.number - b.number })
	return survivors, late, err
}

// try runs tests with a mutant until one notices it.
func (tr *trial) try(m mutant) (f fate, how string, err error) {
	tests, began := tr.testsFor(m), time.Now()
	for i, t := range tests {
		if tr.patience > 0 && time.Since(began) > tr.patience {
			return survived, fmt.Sprintf("%d tests reach it, of which only %d ran", len(tests), i), nil
		}
		f, err := t.try(m)
		if tr.note(t, m, f); f != survived {
			return f, t.String(), err
		}
	}
	return survived, fmt.Sprintf("%d tests reach it", len(tests)), nil
}

// testsFor returns the tests that reach a mutant. Those with the best chance for their time come first.
func (tr *trial) testsFor(m mutant) []*test {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	promise := func(t *test) float64 {
		const firstGuess = 0.2
		overall := tr.records[subject{test: t}].chance(firstGuess)
		return tr.records[subject{t, m.function}].chance(overall) / t.took.Seconds()
	}
	tests := slices.DeleteFunc(slices.Clone(tr.tests), func(t *test) bool { return !t.reaches(m) })
	slices.SortStableFunc(tests, func(a, b *test) int { return cmp.Compare(promise(b), promise(a)) })
	return tests
}

func (tr *trial) note(t *test, m mutant, f fate) {
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for _, s := range []subject{{test: t}, {t, m.function}} {
		r := tr.records[s]
		if r.tried++; f == noticed {
			r.noticed++
		}
		tr.records[s] = r
	}
}

// inParallel calls f for each item, with so many calls at a time.
func inParallel[T any](jobs int, items []T, f func(T) error) error {
	var wait sync.WaitGroup
	running, errs := make(chan struct{}, max(1, jobs)), make([]error, len(items))
	for i, item := range items {
		running <- struct{}{}
		wait.Go(func() {
			errs[i] = f(item)
			<-running
		})
	}
	wait.Wait()
	return errors.Join(errs...)
}
