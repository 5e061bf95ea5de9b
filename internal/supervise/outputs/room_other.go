//go:build !(linux || darwin || freebsd || windows)

package outputs

// statDisk does not know the free space on this system, so only the limit bounds a delivery.
func statDisk(string) (bytes, inodes supply, err error) { return supply{}, supply{}, nil }
