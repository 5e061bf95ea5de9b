// This file finds the files in which the output of this process ends up.

package packing

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// destinationsOf returns the streams themselves, and all that the later commands of their pipelines have open for
// writing, as in "provisiond run 2>&1 | tee log". It sees those commands only with /proc, and if this user may inspect them.
func destinationsOf(streams ...*os.File) (all []fs.FileInfo) {
	add := func(info fs.FileInfo, err error) {
		if err == nil && !slices.ContainsFunc(all, func(known fs.FileInfo) bool { return os.SameFile(known, info) }) {
			all = append(all, info)
		}
	}
	for _, stream := range streams {
		add(stream.Stat())
	}
	for i := 0; i < len(all); i++ { // a reader may add the next pipe
		if all[i].Mode()&fs.ModeNamedPipe != 0 {
			for _, descriptor := range outputsOfReaders(all[i]) {
				add(os.Stat(descriptor))
			}
		}
	}
	return all
}

// outputsOfReaders returns the writable descriptors of the processes whose standard input is the pipe.
func outputsOfReaders(pipe fs.FileInfo) (outputs []string) {
	processes, _ := filepath.Glob("/proc/[0-9]*") // Glob fails only for a bad pattern
	for _, process := range processes {
		if input, err := os.Stat(process + "/fd/0"); err != nil || !os.SameFile(input, pipe) {
			continue
		}
		descriptors, _ := filepath.Glob(process + "/fd/*")
		for _, path := range descriptors {
			if link, err := os.Lstat(path); err == nil && link.Mode()&0o200 != 0 { // the link has the mode of the descriptor
				outputs = append(outputs, path)
			}
		}
	}
	return outputs
}
