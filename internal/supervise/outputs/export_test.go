package outputs

import "testing"

// SetDisk gives the test a disk of 1 TiB and a million inodes, of which free says how many are left.
func SetDisk(t *testing.T, free func() (bytes, inodes int64)) {
	t.Cleanup(func() { measureDisk = statDisk })
	measureDisk = func(string) (supply, supply, error) {
		bytes, inodes := free()
		return supply{bytes, 1 << 40}, supply{inodes, 1e6}, nil
	}
}
