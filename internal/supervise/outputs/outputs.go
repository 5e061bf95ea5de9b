// Package outputs receives the files that the machines of a task send back.
//
// A delivery is a tar stream from a machine, which is not trusted. It is unpacked into a staging directory, and moves to
// the directory of its share only when all of it is on the disk. So a delivery that is cut or refused changes nothing.
//
//   - A delivery deletes nothing. A file replaces a file of the same name, and a link a link. Anything else that is in
//     the way gets a suffix such as ".~1~".
//   - No name and no link leads out of the share's directory. Such entries are left out, as are devices and pipes.
//     An absolute link to a place in the delivery becomes relative. If a link leads to a file elsewhere on the machine,
//     the machine sends that file too, which takes the place of the link.
//   - The directory of a share never exceeds its limit, however many deliveries add to it. Nor does the staging directory.
//   - A delivery leaves 1 GiB of the disk free, or a tenth of a disk that is smaller than 10 GiB.
package outputs

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
)

// DefaultLimit is the limit of a [Delivery] that sets none, in bytes.
const DefaultLimit = 10 << 30

// latest is the name of the link to the newest run of a group.
const latest = "latest"

var (
	// ErrCut means that the stream has broken off. The machine should send it again.
	ErrCut = errors.New("the delivery has broken off")
	// ErrTooLarge means that the outputs of a share would exceed their limit.
	ErrTooLarge = errors.New("the outputs exceed their limit")
	// ErrDiskFull means that the delivery would leave too little room on the disk.
	ErrDiskFull = errors.New("the disk has too little room for the outputs")
)

// A Delivery says where the outputs of one share go: to Dir/Group/Run/Index.
type Delivery struct {
	Dir        string // created if it is missing
	Group, Run string
	Index      int
	// Limit is how many bytes the directory of this share may hold. 0 means DefaultLimit. A sparse file counts with its
	// full length, and every file, directory or link as at least 16 KiB.
	Limit int64
	// IsLatest makes Dir/Group/latest a link to this run.
	IsLatest bool
	// MayBeEmpty says that it is no gap if no file arrives.
	MayBeEmpty bool
	// Collection is set if the machine also sends files of its working directory.
	Collection *Collection
}

// A Receipt says what a delivery has not stored. Its lines are printable, and a long list is shortened.
type Receipt struct {
	// LeftOut has a line for each entry that could not be stored, with the reason.
	LeftOut []string
	// HasLoss says that one of those may stand for data, which only the machine has then.
	HasLoss bool
	// Leftovers names the collected files of earlier runs.
	Leftovers []string
}

// RunDir returns the directory of a run, which has a subdirectory for each share that has delivered.
func RunDir(dir, group, run string) string { return filepath.Join(dir, group, run) }

// Receive stores the tar stream in the body of r, and returns once it is synced.
//
// The caller writes the response: Receive uses w only to extend the server's deadlines while data flows. Concurrent
// deliveries of one share take turns. An error wraps [ErrCut], [ErrTooLarge], [ErrDiskFull], or an error of package tar
// or of the file system.
func Receive(w http.ResponseWriter, r *http.Request, d Delivery) (Receipt, error) {
	if !filepath.IsLocal(d.Group) || !filepath.IsLocal(d.Run) || d.Run == latest {
		return Receipt{}, fmt.Errorf("run %q of group %q cannot name a directory: %w", d.Run, d.Group, fs.ErrInvalid)
	}
	body := openStream(w, r)
	defer body.allowResponse()

	group, err := openDir(filepath.Join(d.Dir, d.Group))
	if err != nil {
		return Receipt{}, err
	}
	defer group.Close()

	// The name does not depend on the run, so any later delivery clears away what a killed service has left.
	staging := ".incoming-" + strconv.Itoa(d.Index)
	unlock, err := lock(r.Context(), filepath.Join(group.Name(), staging))
	if err != nil {
		return Receipt{}, fmt.Errorf("%w: %w", ErrCut, err)
	}
	defer unlock()
	if err := group.RemoveAll(staging); err != nil {
		return Receipt{}, err
	}
	receipt, err := d.store(group, staging, body)
	return receipt, errors.Join(err, group.RemoveAll(staging))
}

// store unpacks body below staging, and then moves it to the directory of the share.
func (d Delivery) store(group *os.Root, staging string, body *stream) (receipt Receipt, err error) {
	staged, share := filepath.Join(staging, "files"), filepath.Join(d.Run, strconv.Itoa(d.Index))
	quota := &quota{limit: cmp.Or(d.Limit, DefaultLimit)}
	if receipt, err = unpack(group, staged, body, quota, cmp.Or(d.Collection, new(Collection))); err != nil {
		return Receipt{}, err
	}
	if err := chargeKept(group, staged, share, quota); err != nil {
		return Receipt{}, err
	}
	if err := group.MkdirAll(d.Run, dirMode); err != nil {
		return Receipt{}, err
	}
	if err := merge(group, staged, share); err != nil {
		return Receipt{}, err
	}
	if d.IsLatest {
		// Some file systems have no links, and the outputs have arrived all the same.
		if err := linkLatest(group, staging, d.Run); err != nil {
			receipt.LeftOut = append(receipt.LeftOut, fmt.Sprintf("the link %q: %v", latest, err))
		}
	}
	return receipt, errors.Join(syncDir(group.Open, d.Run), syncDir(group.Open, "."))
}

// linkLatest points the group's link at run, in one step.
func linkLatest(group *os.Root, staging, run string) error {
	link := filepath.Join(staging, latest)
	if err := group.Symlink(run, link); err != nil {
		return err
	}
	return merge(group, link, latest)
}
