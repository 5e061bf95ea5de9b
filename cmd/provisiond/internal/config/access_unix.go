//go:build unix

package config

import "syscall"

// mayWriteInto returns why this process could not create a file in a directory. It creates none.
func mayWriteInto(dir string) error {
	const writeAndSearch = 0o3
	return syscall.Access(dir+"/.", writeAndSearch)
}
