package outputs

import (
	"syscall"
	"unsafe"
)

var getDiskFreeSpace = syscall.NewLazyDLL("kernel32.dll").NewProc("GetDiskFreeSpaceExW")

func statDisk(dir string) (bytes, inodes supply, err error) {
	name, err := syscall.UTF16PtrFromString(dir + `\`) // a network path needs the backslash
	if err != nil {
		return supply{}, supply{}, err
	}
	ok, _, err := getDiskFreeSpace.Call(uintptr(unsafe.Pointer(name)), uintptr(unsafe.Pointer(&bytes.free)), uintptr(unsafe.Pointer(&bytes.total)), 0)
	if ok == 0 {
		return supply{}, supply{}, err
	}
	return bytes, supply{}, nil
}
