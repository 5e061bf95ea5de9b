//go:build unix

package main

import (
	"errors"
	"os"
	"syscall"

	"github.com/swactor/provisioning"
)

// lock takes an exclusive lock that the kernel releases when f is closed, also after kill -9.
func lock(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return provisioning.ErrInUse
	}
	return err
}
