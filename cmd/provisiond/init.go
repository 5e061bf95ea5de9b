// This file writes a first configuration, and reads one for a command.

package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/cmd/provisiond/internal/config"
)

//go:embed init.yaml
var firstFile string

func initFile(_ context.Context, in *invocation) error {
	file, err := os.OpenFile(in.path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists already; edit it, or name another file with -config", in.path)
	} else if err != nil {
		return err
	}
	// Two services with one name would destroy each other's machines, so each file gets its own.
	run := string(provisioning.NewRunID())[:len("run-")+8]
	_, err = file.WriteString(strings.Replace(firstFile, "run: RUN", "run: "+run, 1))
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	fmt.Fprintf(in.out, "Wrote %s. Its machines are processes on this computer, so they cost nothing.\nStart them with: provisiond run\n", in.path)
	return nil
}

func readFile(path string) (*config.File, error) {
	file, err := config.Read(path)
	return file, explainMissing(err, path)
}

func explainMissing(err error, path string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no file %s; write one with \"provisiond init\", or name yours with -config", path)
	}
	return err
}
