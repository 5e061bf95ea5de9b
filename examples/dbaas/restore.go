// This file brings back a database that the store has forgotten, because the store is lost or comes from an older backup.
// A name is no proof that machines belong to a customer, so the service records each RunID outside the store. Here a record is
// a file. A real service would use its table of customers, if that is not restored together with the store.

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"syscall"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
	"github.com/swactor/provisioning/members"
)

type record struct {
	RunID provisioning.RunID `json:"run"`
	Database
}

// Restore puts a database back as it was last requested, on its own machines. It is safe to repeat, and also suits a database
// of which the store has an earlier state.
func (s *Service) Restore(ctx context.Context, name string) error {
	r, err := s.readRecord(name)
	if err != nil {
		return err
	}
	if err := s.Adopt(ctx, name, r.RunID, r.spec()); err != nil {
		return err
	}
	c, err := s.Get(name)
	if err != nil {
		return err
	}
	// The cluster has paused at machines or a program that it did not know. The record says that its Spec is the latest.
	return errors.Join(members.ConfirmProgram(ctx, c.Controller, "etcd"), c.Controller.Resume(ctx))
}

// checkRecord returns a [clusters.ForgottenError] if the store lacks the recorded run of a name. Apply does that too, but only
// once it has heard from the machines.
func (s *Service) checkRecord(name string) error {
	switch r, err := s.readRecord(name); {
	case errors.Is(err, clusters.ErrNotFound):
		return nil
	case err != nil || r.RunID == s.runOf(name):
		return err
	default:
		return &clusters.ForgottenError{Cluster: name, RunID: r.RunID}
	}
}

// runOf returns "" if the store lacks the name.
func (s *Service) runOf(name string) provisioning.RunID {
	c, _ := s.Get(name) // a cluster that cannot start has its RunID too
	return c.RunID
}

func (s *Service) recordFile(name string) string {
	return filepath.Join(s.RecordDir, url.PathEscape(name)+".json")
}

func (s *Service) readRecord(name string) (r record, err error) {
	text, err := os.ReadFile(s.recordFile(name))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENAMETOOLONG) {
		return r, fmt.Errorf("%w: the record of %q", clusters.ErrNotFound, name)
	} else if err != nil {
		return r, err
	}
	err = json.Unmarshal(text, &r)
	return r, err
}

func (s *Service) writeRecord(name string, db Database) error {
	text, err := json.Marshal(record{s.runOf(name), db})
	if err != nil {
		return err
	}
	return replaceFile(s.recordFile(name), text)
}

// removeRecord keeps the record of another run. An old store may have an earlier database of the same name.
func (s *Service) removeRecord(name string) error {
	switch r, err := s.readRecord(name); {
	case errors.Is(err, clusters.ErrNotFound):
		return nil
	case err != nil || r.RunID != s.runOf(name):
		return err
	default:
		return os.Remove(s.recordFile(name))
	}
}
