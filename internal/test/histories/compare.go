// This file runs two builds of the program, and finds the first history in which they differ.

package main

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// player is a program, built against one version of the library.
type player struct {
	binary string
	flags  []string // for each run

	// replays is how often a history that differs is played again, in search of a run that both versions have.
	replays int
}

func playerIn(dir string, flags ...string) player {
	return player{binary: filepath.Join(dir, "play.exe"), flags: flags} // Windows needs the suffix
}

func (p player) command(from, to int, flags ...string) *exec.Cmd {
	cmd := exec.Command(p.binary, slices.Concat(p.flags, flags, []string{"-from", strconv.Itoa(from), "-to", strconv.Itoa(to)})...)
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1", "GOGC=800") // a history has one thread, and keeps little memory
	return cmd
}

// digests yields one line for each seed in the range, as soon as it is known. An error ends the sequence.
func (p player) digests(from, to int) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var stderr, remarks bytes.Buffer
		cmd := p.command(from, to)
		cmd.Stderr = &stderr
		stdout, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			yield("", err)
			return
		}
		seed := from
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			if !strings.HasPrefix(lines.Text(), strconv.Itoa(seed)+" ") { // a test binary also prints its verdict
				fmt.Fprintln(&remarks, lines.Text())
				continue
			}
			seed++
			if !yield(lines.Text(), nil) {
				_ = cmd.Process.Kill() // it may have ended already
				_ = cmd.Wait()         // which can only report the kill
				return
			}
		}
		if err := cmd.Wait(); err != nil || seed != to {
			yield("", fmt.Errorf("%s has stopped in history %d (%s):\n%s%s", p.binary, seed, cmd.ProcessState, &remarks, &stderr))
		}
	}
}

// cachedDigests returns the digests of the first histories. It keeps them in a file beside the binary.
//
// Runs in several working trees share that file without a lock. Each of them replaces it atomically with a prefix
// of the same sequence, so a race can only cause some histories to be played twice.
func (p player) cachedDigests(count int) ([]string, error) {
	path := filepath.Join(filepath.Dir(p.binary), "digests.txt")
	known, err := readDigests(path)
	if err != nil {
		return nil, err
	}
	if len(known) >= count {
		return known[:count], nil
	}
	for digest, err := range p.digests(len(known), count) {
		if err != nil {
			return nil, err
		}
		known = append(known, digest)
	}
	if latest, err := readDigests(path); err != nil || len(latest) >= count { // another run may have got further
		return known, err
	}
	return known, writeAtomically(path, []byte(strings.Join(known, "\n")), 0o644)
}

// readDigests returns the lines of a file, or none if it does not exist.
func readDigests(path string) ([]string, error) {
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' }), nil
}

// transcript returns the lines of one history. If the program crashes, they include its error output.
func (p player) transcript(seed int) ([]string, error) {
	text, err := p.command(seed, seed+1, "-print").CombinedOutput()
	if _, hasCrashed := errors.AsType[*exec.ExitError](err); err != nil && !hasCrashed {
		return nil, err
	}
	return strings.Split(string(text), "\n"), nil
}

// compare returns the first of count histories in which two players differ, or nil. A crash of the working
// tree's player counts as a difference.
func compare(base, working player, count int) (*difference, error) {
	expected, err := base.cachedDigests(count)
	if err != nil {
		return nil, err
	}
	seed := 0
	for digest, err := range working.digests(0, count) {
		isSame := err == nil && digest == expected[seed]
		if err == nil && !isSame {
			isSame, err = shareARun(base, working, seed)
		}
		if !isSame {
			found, lookUpErr := findDifference(base, working, seed)
			if lookUpErr != nil {
				return nil, errors.Join(err, lookUpErr)
			}
			return found, nil
		}
		seed++
	}
	return nil, nil
}

// shareARun reports whether two players have a transcript in common for a history that does not always go the same way.
func shareARun(base, working player, seed int) (bool, error) {
	var seen [2][]string
	for range working.replays {
		for i, p := range [...]player{base, working} {
			for digest, err := range p.digests(seed, seed+1) {
				if err != nil {
					return false, err
				}
				if slices.Contains(seen[1-i], digest) {
					fmt.Printf("history %d varies between runs, and both versions have the run %q\n", seed, digest)
					return true, nil
				}
				seen[i] = append(seen[i], digest)
			}
		}
	}
	return false, nil
}

// findDifference plays a history again with both players, to get its transcripts.
func findDifference(base, working player, seed int) (*difference, error) {
	baseLines, err := base.transcript(seed)
	if err != nil {
		return nil, err
	}
	workingLines, err := working.transcript(seed)
	if err != nil {
		return nil, err
	}
	d := &difference{seed: seed, base: baseLines, working: workingLines}
	if d.firstLine() == max(len(baseLines), len(workingLines)) {
		return nil, fmt.Errorf("history %d differed, but not when it was played again: something depends on map order, "+
			"on real time or on an earlier history", seed)
	}
	return d, nil
}
