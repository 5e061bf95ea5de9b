//go:build !linux || 386

// This file is for systems on which the age of a connection is unknown.

package service

import (
	"net"
	"time"
)

func queuedFor(net.Conn) time.Duration { return 0 }
