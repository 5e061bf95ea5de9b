// This file recognizes a log of the service by its content.

package packing

import (
	"bytes"
	"io"
	"os"
	"regexp"
)

// firstLine matches what a service logs at its start, in each of the three formats.
var firstLine = regexp.MustCompile(`(?m)^(\d{4}/|time=|\{"time":).*\bstarting\W+version\W.*\brevision\W.*\bproviders\W`)

// logHead leaves room for what a wrapper such as make or nohup prints first. It is in bytes.
const logHead = 4 << 10

// isLog also finds the log of an earlier process, and a log whose writer this process cannot see, as with "sudo tee".
func isLog(path string) bool {
	if sizeOf(path) == 0 {
		return false
	}
	file, err := os.Open(path)
	if err != nil { // the packer gets the same error
		return false
	}
	defer file.Close()
	head, err := io.ReadAll(io.LimitReader(file, logHead))
	return err == nil && bytes.Contains(head, []byte("providers")) && firstLine.Match(head) // the pattern alone is slow
}
