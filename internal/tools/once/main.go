// Once keeps a run of the slow tests from repeating the fast ones. go test starts each test binary through it:
//
//	go test -exec "once -record DIR" ./...
//	go test -exec "once -skip DIR" -tags proof ./...
//
// The first command notes in DIR which tests have passed without skipping any part. The second leaves those out.
// DIR must not outlive a change of the code.
package main

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

func main() {
	recordIn := flag.String("record", "", "note the tests that pass in this directory")
	skipFrom := flag.String("skip", "", "leave out the tests that this directory has")
	flag.Parse()
	err := errors.New("usage: once -record DIR | -skip DIR BINARY [ARGUMENT...]")
	if flag.NArg() > 0 && *recordIn != "" {
		err = record(os.Stdout, *recordIn, flag.Args())
	} else if flag.NArg() > 0 && *skipFrom != "" {
		err = skip(os.Stdout, *skipFrom, flag.Args())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "once:", err)
		os.Exit(1)
	}
}

// listFile returns the file with the passed tests of a package. go test runs each binary in the directory of its package.
func listFile(dir string) (string, error) {
	pkg, err := os.Getwd()
	return filepath.Join(dir, url.PathEscape(pkg)), err
}

var (
	// A line of a subtest is indented, so passed matches only whole tests.
	passed   = regexp.MustCompile(`(?m)^--- PASS: (\w+) `)
	skipped  = regexp.MustCompile(`--- SKIP: (\w+)`)
	progress = regexp.MustCompile(`(?m)^ *(=== (RUN|PAUSE|CONT)|--- (PASS|SKIP):) .*\n`)
)

// record runs a test binary, and notes its complete tests if it passes.
func record(out io.Writer, dir string, command []string) error {
	file, err := listFile(dir)
	if err != nil {
		return err
	}
	var output bytes.Buffer
	failure := run(&output, append(command, "-test.v"))
	if _, err := out.Write(progress.ReplaceAll(output.Bytes(), nil)); err != nil || failure != nil {
		return errors.Join(failure, err)
	}
	partial := names(skipped, output.String())
	complete := slices.DeleteFunc(names(passed, output.String()), func(name string) bool { return slices.Contains(partial, name) })
	return os.WriteFile(file, []byte(strings.Join(complete, "|")), 0o644)
}

func names(line *regexp.Regexp, output string) (all []string) {
	for _, match := range line.FindAllStringSubmatch(output, -1) {
		all = append(all, match[1])
	}
	return all
}

// skip runs a test binary without the noted tests, and without those that its own arguments leave out.
func skip(out io.Writer, dir string, command []string) error {
	file, err := listFile(dir)
	if err != nil {
		return err
	}
	complete, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a package may have only slow tests
		return err
	}
	pattern := "^(" + string(complete) + ")$"
	for _, argument := range command {
		if given, ok := strings.CutPrefix(argument, "-test.skip="); ok && given != "" {
			pattern += "|" + given
		}
	}
	return run(out, append(command, "-test.skip="+pattern))
}

// run passes signals on, because go test asks a binary that hangs for its stacks with SIGQUIT.
func run(out io.Writer, command []string) error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGQUIT, syscall.SIGTERM, os.Interrupt)
	defer signal.Stop(signals)
	c := exec.Command(command[0], command[1:]...)
	c.Stdout, c.Stderr = out, out
	c.WaitDelay = time.Minute // a process that a test has left behind may hold the output open
	if err := c.Start(); err != nil {
		return err
	}
	ended := make(chan error)
	go func() { ended <- c.Wait() }()
	for {
		select {
		case s := <-signals:
			_ = c.Process.Signal(s) // it may have ended
		case err := <-ended:
			return err
		}
	}
}
