// This file records the RunID and the last request of each database outside the store, so that restore.go can bring it back.
// A name alone is no proof that machines belong to a customer. Here a record is a file. A real service would use its table of
// customers, if that is not restored together with the store.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/clusters"
)

type record struct {
	RunID provisioning.RunID `json:"run"`
	Database
}

// latestOfAll returns what the records say about each database. One that only the store has was deleted since the backup.
func (s *Service) latestOfAll() (map[string]latest, error) {
	all := make(map[string]latest)
	for _, name := range s.Names() {
		all[name] = latest{}
	}
	files, err := os.ReadDir(s.RecordDir)
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		if name, isRecord := strings.CutSuffix(file.Name(), ".json"); isRecord { // a valid name needs no escaping
			r, err := s.readRecord(name)
			if err != nil {
				return nil, fmt.Errorf("the record of %s: %w", name, err)
			}
			all[name] = latest{r.RunID, r.spec()}
		}
	}
	return all, nil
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
	if err := os.MkdirAll(s.RecordDir, 0o700); err != nil {
		return err
	}
	return renameio.WriteFile(s.recordFile(name), text, 0o600, renameio.WithTempDir(s.RecordDir))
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
