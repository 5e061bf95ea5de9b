// This file has the command schema, and connects a new file to its schema.

package cli

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

// schemaName begins with a dot, so "files: ." leaves it out, and a newer schema runs no task again.
const schemaName = ".provisiond.schema.json"

// schemaComment makes the YAML language server, which most editors use, read the schema beside the file.
const schemaComment = "# yaml-language-server: $schema=./" + schemaName + "\n"

// showSchema needs no file.
func showSchema(_ context.Context, in *invocation) error {
	text, err := config.Schema()
	if err != nil {
		return err
	}
	_, err = in.out.Write(text)
	return err
}

// appendSchema adds the schema to the files of init, unless dir has one. That of another release is no reason to fail.
func appendSchema(files []newFile, dir string) ([]newFile, error) {
	path := filepath.Join(dir, schemaName)
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return files, err
	}
	text, err := config.Schema()
	return append(files, newFile{path: path, text: text}), err
}
