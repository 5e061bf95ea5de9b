//go:build linux

// This file packs a lab into a fixture, and unpacks it again.

package statedirs

import (
	"encoding/json"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const notesFile = "recorded.json"

// notes is what a recording has besides the files of the lab.
type notes struct {
	Status json.RawMessage // as the release has last printed it
	Tapes  tapes           // of the machines that were on
}

// pack saves a lab whose service and machines have ended.
func (l *lab) pack(archive string, n notes) {
	text, err := json.Marshal(n)
	must(l.t, err)
	l.write(notesFile, string(text))
	l.relocate(strings.NewReplacer(l.dir, "@dir"))
	l.tar("--create", "--xz", "--file", archive, "--owner=0", "--group=0", "--numeric-owner", "--sort=name",
		"--exclude=socket", "--exclude=./bin", "--exclude=./log", "--exclude=./relay", "--exclude=./pids", ".")
}

// unpack returns empty notes for a fixture without tapes.
func (l *lab) unpack(fixture string) (n notes) {
	archives, err := filepath.Glob("testdata/" + fixture + ".tar.*")
	must(l.t, err)
	l.assert(len(archives) == 1, "testdata has the archive %s", fixture)
	l.tar("--extract", "--no-same-owner", "--file", archives[0])
	l.relocate(strings.NewReplacer("@dir", l.dir, "@home", l.host+homePort, "@page", l.host+pagePort))
	if l.has(notesFile) {
		must(l.t, json.Unmarshal([]byte(l.read(notesFile)), &n))
	}
	return n
}

func (l *lab) tar(args ...string) {
	if out, err := exec.Command("tar", append([]string{"-C", l.dir}, args...)...).CombinedOutput(); err != nil {
		l.t.Fatalf("tar: %v\n%s", err, out)
	}
}

// relocate rewrites the file and the disks of the machines. The store stays as the release wrote it.
func (l *lab) relocate(r *strings.Replacer) {
	for _, root := range []string{l.dir + "/provisiond.yaml", l.state + "/machines"} {
		must(l.t, filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.Type() == fs.ModeSymlink:
				return relocateLink(path, r)
			case !entry.Type().IsRegular(), entry.Name() == "log": // the service has offsets into a log
				return nil
			case entry.Name() == "mark": // copies of a machine would end each other's processes
				return os.Remove(path)
			}
			text := readIfExists(l.t, path)
			if entry.Name() == ".swactor-spare" { // it only holds room, and its random bytes would be most of the archive
				text = strings.Repeat("\x00", len(text))
			}
			return os.WriteFile(path, []byte(r.Replace(text)), 0)
		}))
	}
}

func relocateLink(path string, r *strings.Replacer) error {
	target, err := os.Readlink(path)
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return os.Symlink(r.Replace(target), path)
}
