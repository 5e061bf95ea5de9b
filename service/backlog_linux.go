//go:build linux && !386

// This file asks the kernel how long a connection has been in its queue.

package service

import (
	"net"
	"syscall"
	"time"
	"unsafe"
)

// queuedFor returns the age of a connection that was just accepted, or 0 if that is unknown.
func queuedFor(conn net.Conn) time.Duration {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return 0
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return 0
	}
	var info syscall.TCPInfo
	var errno syscall.Errno
	size := uint32(syscall.SizeofTCPInfo)
	err = raw.Control(func(fd uintptr) {
		_, _, errno = syscall.Syscall6(syscall.SYS_GETSOCKOPT, fd, syscall.IPPROTO_TCP, syscall.TCP_INFO,
			uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	})
	if err != nil || errno != 0 {
		return 0
	}
	// The server has sent nothing yet, so this counts from the TCP handshake.
	return time.Duration(info.Last_data_sent) * time.Millisecond
}
