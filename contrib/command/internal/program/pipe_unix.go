//go:build unix

// This file has the system call that reads a pipe past its deadline.

package program

import (
	"io"
	"syscall"
)

// readNow reads from a descriptor that does not block, such as those of os.Pipe.
func readNow(fd uintptr, buffer []byte) (int, error) {
	switch n, err := syscall.Read(int(fd), buffer); {
	case err == syscall.EAGAIN:
		return 0, errKeptOpen
	case err != nil:
		return 0, err
	case n == 0:
		return 0, io.EOF
	default:
		return n, nil
	}
}
