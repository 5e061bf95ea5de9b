// This file has the command init, which writes a first configuration.

package cli

import (
	"bytes"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/swactor/provisioning"
)

var (
	//go:embed init.yaml
	firstFile []byte

	runLine     = regexp.MustCompile(`(?m)^run: \S+`)
	filesKey    = regexp.MustCompile(`\bfiles: [\w-]+`)
	wordPattern = regexp.MustCompile(`[\w.-]*\w`)
	// passwordFile matches the name of a secret file that only the example's own programs use, so that any value will do.
	passwordFile = regexp.MustCompile(`\b[\w-]+\.password\b`)
)

// newFile is a file or a directory that init writes.
type newFile struct {
	path     string
	text     []byte
	isDir    bool
	isSecret bool
}

func initFile(_ context.Context, in *invocation) error {
	text, companions := firstFile, []newFile(nil)
	if in.argument != "" {
		var err error
		if text, companions, err = readExample(in.examples, in.argument, filepath.Dir(in.path)); err != nil {
			return err
		}
	}
	// Two services with one name would destroy each other's machines, so each file gets its own.
	run := string(provisioning.NewRunID())[:len("run-")+8]
	text = append([]byte(schemaComment), runLine.ReplaceAllLiteral(text, []byte("run: "+run))...)
	text, err := withOwnPort(text)
	if err != nil {
		return err
	}
	files := []newFile{{path: in.path, text: text}}
	// Two examples in one directory may share a file.
	files = append(files, slices.DeleteFunc(companions, newFile.isWritten)...)
	passwords := missingPasswords(text, filepath.Dir(in.path))
	files = append(files, passwords...)
	files, err = appendSchema(files, filepath.Dir(in.path))
	if err != nil {
		return err
	}

	for i, file := range files {
		err := file.create()
		switch {
		case err == nil:
			continue
		case errors.Is(err, fs.ErrExist) && i == 0:
			err = fmt.Errorf("%s exists already; edit it, or name another file with -config", file.path)
		case errors.Is(err, fs.ErrExist):
			err = fmt.Errorf("%s exists already, and the example has another file of that name; move yours, or use another directory", file.path)
		}
		for _, written := range slices.Backward(files[:i]) { // half an example would block the next try
			err = errors.Join(err, os.Remove(written.path))
		}
		return err
	}
	if err := hideFromGit(passwords); err != nil {
		return fmt.Errorf("the example is written, but git does not ignore its passwords: %w", err)
	}

	if in.argument == "" {
		fmt.Fprintf(in.out, "Wrote %s. Its machines are processes on this computer, so they cost nothing.\nStart them with: %s\n", in.path, in.shellLine("run"))
		return nil
	}
	for _, file := range files {
		if !file.isDir {
			fmt.Fprintln(in.out, "Wrote", file.path)
		}
	}
	fmt.Fprintf(in.out, "The comment at the top of %s says what it needs. Then test it with: %s\n", filepath.Base(in.path), in.shellLine("check"))
	return nil
}

func exampleNames(examples fs.FS) (names []string) {
	files, _ := fs.Glob(examples, "examples/*.yaml") // only a malformed pattern is an error
	for _, file := range files {
		names = append(names, strings.TrimSuffix(filepath.Base(file), ".yaml"))
	}
	return names
}

// readExample returns the text of an example, and the files that it names with their paths in dir.
//
// Each NAME.yaml in the directory examples is an example. Any other file belongs to the examples that name it,
// in a value or in a comment. A directory belongs to those that have it in the key "files", and comes before its contents.
func readExample(examples fs.FS, name, dir string) (text []byte, companions []newFile, err error) {
	entries, err := fs.ReadDir(examples, "examples")
	if err != nil {
		return nil, nil, err
	}
	others := slices.DeleteFunc(entries, func(entry fs.DirEntry) bool { return strings.HasSuffix(entry.Name(), ".yaml") })
	if names := exampleNames(examples); !slices.Contains(names, name) {
		return nil, nil, fmt.Errorf("there is no example %q; choose one of %s", name, strings.Join(names, ", "))
	}
	if text, err = fs.ReadFile(examples, "examples/"+name+".yaml"); err != nil {
		return nil, nil, err
	}
	for _, other := range others {
		if !isNamedBy(text, other) {
			continue
		}
		err := fs.WalkDir(examples, "examples/"+other.Name(), func(path string, entry fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			file := newFile{path: filepath.Join(dir, strings.TrimPrefix(path, "examples/")), isDir: entry.IsDir()}
			if !file.isDir {
				file.text, err = fs.ReadFile(examples, path)
			}
			companions = append(companions, file)
			return err
		})
		if err != nil {
			return nil, nil, err
		}
	}
	return text, companions, nil
}

// missingPasswords returns a file with a random password for each NAME.password that an example names. A file that exists
// is left alone, because a database may already have that password.
func missingPasswords(example []byte, dir string) (files []newFile) {
	names := passwordFile.FindAllString(string(example), -1)
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		path := filepath.Join(dir, name)
		if _, err := os.Lstat(path); err != nil { // after any other error than a missing file, create says what is wrong
			files = append(files, newFile{path: path, text: []byte(rand.Text() + "\n"), isSecret: true})
		}
	}
	return files
}

// hideFromGit adds each file to the .gitignore beside it. It does so outside a repository too, because "git init" may follow.
func hideFromGit(secrets []newFile) error {
	for _, secret := range secrets {
		path, line := filepath.Join(filepath.Dir(secret.path), ".gitignore"), "/"+filepath.Base(secret.path)
		text, err := os.ReadFile(path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		} else if slices.Contains(strings.Fields(string(text)), line) {
			continue
		}
		if len(text) > 0 && !bytes.HasSuffix(text, []byte("\n")) {
			line = "\n" + line
		}
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(file, line)
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}

func isNamedBy(example []byte, entry fs.DirEntry) bool {
	if entry.IsDir() {
		return slices.Contains(filesKey.FindAllString(string(example), -1), "files: "+entry.Name())
	}
	return slices.Contains(wordPattern.FindAllString(string(example), -1), entry.Name())
}

// isWritten reports whether the file is there with this text. If it cannot be read, create says what is wrong.
func (f newFile) isWritten() bool {
	if f.isDir {
		info, err := os.Stat(f.path)
		return err == nil && info.IsDir()
	}
	text, err := os.ReadFile(f.path)
	return err == nil && bytes.Equal(text, f.text)
}

// create fails if the file exists. It makes a script executable, because an embedded file has lost its mode.
func (f newFile) create() error {
	if f.isDir {
		return os.Mkdir(f.path, 0o755)
	}
	mode := fs.FileMode(0o644)
	switch {
	case f.isSecret:
		mode = 0o600
	case bytes.HasPrefix(f.text, []byte("#!")):
		mode = 0o755
	}
	file, err := os.OpenFile(f.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = file.Write(f.text)
	if err := errors.Join(err, file.Close()); err != nil {
		return errors.Join(err, os.Remove(f.path))
	}
	return nil
}
