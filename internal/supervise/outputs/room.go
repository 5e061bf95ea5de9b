// This file bounds what a delivery may write: by its limit, and by the room on the disk.

package outputs

import (
	"fmt"
	"os"
)

const (
	// minCharge is the least that an entry counts, in bytes. By default, ext4 has one inode for that much space.
	minCharge = 16 << 10
	// spareBytes and spareInodes stay free, because the service's store may be on the same disk.
	spareBytes, spareInodes = 1 << 30, 10_000
)

// A quota counts the bytes of a share against its limit.
type quota struct{ used, limit int64 }

// charge counts one entry, or returns ErrTooLarge.
func (q *quota) charge(size int64) error {
	size = max(size, minCharge)
	if size > q.limit-q.used {
		return fmt.Errorf("%w of %s for each machine (a file counts as at least %s)", ErrTooLarge, formatSize(q.limit), formatSize(minCharge))
	}
	q.used += size
	return nil
}

// refund takes back a charge.
func (q *quota) refund(size int64) { q.used -= max(size, minCharge) }

// A supply is the bytes or the inodes of a disk. Its total is 0 if the file system does not count them.
type supply struct{ free, total int64 }

// affords reports whether taking n leaves the spare amount, or a tenth of the total if that is less.
func (s supply) affords(n, spare int64) bool {
	return s.total <= 0 || s.free-min(spare, s.total/10) >= n
}

// measureDisk is a variable so that tests can have a small disk.
var measureDisk = statDisk

// checkRoom returns ErrDiskFull unless the disk of dir can spare a file of this size.
func checkRoom(dir string, size int64) error {
	bytes, inodes, err := measureDisk(dir)
	switch {
	case err != nil:
		return fmt.Errorf("measuring the free space: %w", err)
	case !bytes.affords(size, spareBytes):
		return fmt.Errorf("%w: only %s are free", ErrDiskFull, formatSize(bytes.free))
	case !inodes.affords(1, spareInodes):
		return fmt.Errorf("%w: only %d inodes are free", ErrDiskFull, inodes.free)
	}
	return nil
}

// A sparingWriter checks the room before each write, since other deliveries and programs use the disk too.
type sparingWriter struct {
	file *os.File
	dir  string
}

func (w sparingWriter) Write(p []byte) (int, error) {
	if err := checkRoom(w.dir, int64(len(p))); err != nil {
		return 0, err
	}
	return w.file.Write(p)
}

func formatSize(bytes int64) string {
	size, units := float64(bytes), []string{"bytes", "KiB", "MiB", "GiB", "TiB"}
	for size >= 1024 && len(units) > 1 {
		size, units = size/1024, units[1:]
	}
	return fmt.Sprintf("%.4g %s", size, units[0])
}
