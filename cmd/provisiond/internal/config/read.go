// This file reads files without waiting for ever.

package config

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"sync"
	"syscall"
	"time"
)

// readTimeout is far above what a disk needs, and leaves time to a program that feeds a secret into a pipe.
const readTimeout = 10 * time.Second

// ErrBlocked says that a file has given no answer in time, as a pipe without a writer or a lost network disk does.
var ErrBlocked = errors.New("the file does not answer")

// abandoned has the paths whose read has outlived its caller. Each such read holds a thread, so no second one begins.
var abandoned sync.Map

// ReadSmall returns the content of a file of the state directory, such as a password. It waits for at most ten seconds.
func ReadSmall(path string) ([]byte, error) { return readAtMost(path, MaxSize) }

// readAtMost returns up to limit bytes of a file. After readTimeout, the error wraps [ErrBlocked].
func readAtMost(path string, limit int64) ([]byte, error) {
	blocked := &fs.PathError{Op: "read", Path: path, Err: ErrBlocked}
	if _, is := abandoned.Load(path); is {
		return nil, blocked
	}
	var content []byte
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		content, err = readUntil(path, limit, time.Now().Add(readTimeout))
	}()
	select {
	case <-done:
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return nil, blocked
		}
		return content, err
	case <-time.After(readTimeout + time.Second): // a call of the file system cannot be interrupted
		abandoned.Store(path, nil)
		go func() {
			<-done
			abandoned.Delete(path)
		}()
		return nil, blocked
	}
}

// readUntil gives up on a pipe at the deadline, so that a file can take its place later.
func readUntil(path string, limit int64, deadline time.Time) ([]byte, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if err := file.SetReadDeadline(deadline); err != nil && !errors.Is(err, os.ErrNoDeadline) {
		return nil, err
	}
	var content []byte
	for ; time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		more, err := io.ReadAll(io.LimitReader(file, limit-int64(len(content))))
		content = append(content, more...)
		// A pipe looks empty until its writer has opened it. On macOS it has no deadline, and gives EAGAIN instead.
		isEarly := err == nil && len(content) == 0 && info.Mode()&fs.ModeNamedPipe != 0
		if !isEarly && !errors.Is(err, syscall.EAGAIN) {
			return content, err
		}
	}
	return nil, os.ErrDeadlineExceeded
}
