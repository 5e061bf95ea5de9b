package main

import (
	"fmt"
	"go/scanner"
	"go/token"
	"path"
	"regexp"
	"strings"
)

var (
	// pin matches the version of one of our own modules. In the checkout, replace lines override it.
	pin = regexp.MustCompile(`(github\.com/swactor/provisioning(?:/\S+)?) v\S+`)
	// liveComments matches files in which ordinary comments have an effect: those with the output
	// of an example, and those that use cgo.
	liveComments = regexp.MustCompile(`(?im)^\s*// *(unordered )?output:|^import "C"`)
)

// significant returns the part of a file that can change the result of a test. Scripts keep
// their comments, because they are sent to machines, where even their size matters.
func significant(name, text string) string {
	switch {
	case path.Base(name) == "go.mod":
		return pin.ReplaceAllString(text, "$1")
	case path.Ext(name) == ".go" && !liveComments.MatchString(text):
		return tokens(text)
	}
	return text
}

// tokens returns Go source without its layout and comments. Directives such as go:build stay.
func tokens(source string) string {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, scanner.ScanComments)
	var out strings.Builder
	for _, kind, text := s.Scan(); kind != token.EOF; _, kind, text = s.Scan() {
		if kind != token.COMMENT || strings.HasPrefix(text, "//go:") {
			fmt.Fprintf(&out, "%v %q\n", kind, text)
		}
	}
	if s.ErrorCount > 0 {
		return source
	}
	return out.String()
}
