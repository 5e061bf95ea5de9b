// This file reads the accepted failures.

package main

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// An acceptance names a test that may fail, or a file that need not compile. "TestName/..." includes all subtests.
// It may instead be a percentage; see omittedPercent.
type acceptance string

func (a acceptance) covers(name string) bool {
	parent, withSubtests := strings.CutSuffix(string(a), "/...")
	return name == parent || withSubtests && strings.HasPrefix(name, parent+"/")
}

// omittedPercent interprets an acceptance such as "40%". That is for a package whose private names have been redesigned,
// so that no bridge could restore them. It may lose that share of its tests, and its files need no lines of their own.
func (a acceptance) omittedPercent() (percent int, ok bool) {
	digits, hasSign := strings.CutSuffix(string(a), "%")
	percent, err := strconv.Atoi(digits)
	return percent, hasSign && err == nil
}

func accepts(accepted []acceptance, name string) bool {
	return slices.ContainsFunc(accepted, func(a acceptance) bool { return a.covers(name) })
}

var (
	acceptedLine = regexp.MustCompile(`^(\S+) +(\S+) +(promise|message|private): +(\S.*)$`)
	quotation    = regexp.MustCompile(`^(\S+) "([^"]+)"`)
)

// parseAccepted returns the acceptances of each package.
func parseAccepted(text string, release files) (map[string][]acceptance, error) {
	accepted := map[string][]acceptance{}
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		dir, a, err := parseAcceptance(line, release)
		if err != nil {
			return nil, fmt.Errorf("%s:%d: %w", acceptedFile, i+1, err)
		}
		accepted[dir] = append(accepted[dir], a)
	}
	return accepted, nil
}

func parseAcceptance(line string, release files) (dir string, a acceptance, err error) {
	match := acceptedLine.FindStringSubmatch(line)
	if match == nil {
		return "", "", errors.New(`want a package, a test, and a reason after "promise:", "message:" or "private:"`)
	}
	dir, name, kind, reason := match[1], match[2], match[3], match[4]
	if !slices.Contains(fullSuites, suite{dir: dir}) {
		return "", "", fmt.Errorf("no suite runs the package %s", dir)
	}
	if kind == "promise" {
		quoted := quotation.FindStringSubmatch(reason)
		if quoted == nil {
			return "", "", errors.New(`want promise: FILE "QUOTATION"`)
		}
		if !strings.Contains(unwrap(string(release[quoted[1]].data)), unwrap(quoted[2])) {
			return "", "", fmt.Errorf("%s of the release does not say %q", quoted[1], quoted[2])
		}
	}
	return dir, acceptance(name), nil
}

// unwrap joins the lines of a text or a comment.
func unwrap(text string) string {
	return strings.Join(slices.DeleteFunc(strings.Fields(text), func(word string) bool { return word == "//" || word == "#" }), " ")
}
