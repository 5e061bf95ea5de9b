// This file tells the user of a command what to do about a file or a group that is not there.

package config

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"

	"github.com/swactor/provisioning"
)

// ExplainMissing adds the remedy to the error for a missing file, and returns any other as it is.
func ExplainMissing(err error, path string) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("there is no file %s; write one with \"provisiond init\", or name yours with -config", path)
	}
	return err
}

// FindGroup returns a group that the user has named.
func (f *File) FindGroup(id provisioning.NodeGroupID) (*Group, error) {
	if g := f.Group(id); g != nil {
		return g, nil
	}
	var ids []string
	for _, g := range f.Groups {
		ids = append(ids, string(g.Spec.GroupID))
	}
	return nil, fmt.Errorf("the file has no group %q; its groups are: %s", id, strings.Join(ids, ", "))
}
