// This file keeps a release from using a store whose files it would misread.
//
// A release from before format 4 takes a file without "version" for version 1. As a standby it would then replace machines,
// or erase a quorum that the file lacks. It knows no number for the format of provisiond's memos. But like every release, it
// refuses a store with a file that it cannot read, and asks for an upgrade. So the format has the form of such a file.

package fleet

import (
	"fmt"

	"github.com/swactor/provisioning"
)

const (
	// formatMemo lies among the stored files, and is packed like one. It is absent from stores that are older than format 4.
	formatMemo = filePrefix + "format"
	// formatText is its content. Raise the number when a release stores something that this one would misread.
	formatText = "version: 4\n"
)

// fileMemos returns the stored files, the oldest first. It refuses a store with another format.
func fileMemos(c *provisioning.Controller) (files []provisioning.Record, err error) {
	for _, memo := range c.Memos(filePrefix) {
		if memo.Key != formatMemo {
			files = append(files, memo)
		} else if text, err := unpack(memo); err != nil {
			return nil, err
		} else if string(text) != formatText {
			return nil, fmt.Errorf("%w: a later provisiond has written it; upgrade provisiond", provisioning.ErrStoreVersion)
		}
	}
	return files, nil
}
