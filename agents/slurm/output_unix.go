//go:build unix

// This file reads the output of a command to its end. The WaitDelay of package exec will not do: it also
// expires if our own goroutine is late, so a good command would fail on a busy host.

package slurm

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
)

// maxBuffered is more than a pipe can hold.
const maxBuffered = 2 << 20

var errKeptOpen = errors.New("the command has left a process that keeps its output open")

// capture runs a command, and copies all of its output.
func capture(cmd *exec.Cmd, stdout, stderr io.Writer) error {
	outPipe, finishOut, err := pipeTo(stdout)
	if err != nil {
		return err
	}
	errPipe, finishErr, err := pipeTo(stderr)
	if err != nil {
		return errors.Join(err, finishOut(time.Now()))
	}
	cmd.Stdout, cmd.Stderr = outPipe, errPipe
	err = cmd.Run()
	deadline := time.Now().Add(outputDelay)
	return cmp.Or(err, finishOut(deadline), finishErr(deadline))
}

// pipeTo returns a pipe whose content is copied to out. finish closes it, and waits for the copy.
func pipeTo(out io.Writer) (writer *os.File, finish func(deadline time.Time) error, err error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	copied := make(chan error, 1)
	go func() { copied <- copyPipe(out, reader) }()
	return writer, func(deadline time.Time) error {
		defer reader.Close()
		return errors.Join(writer.Close(), reader.SetReadDeadline(deadline), <-copied)
	}, nil
}

// copyPipe takes the deadline only as the signal to stop waiting. It then reads what is in the pipe, after
// which the kernel says whether a process still has the other end.
func copyPipe(out io.Writer, pipe *os.File) error {
	if _, err := io.Copy(out, pipe); !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	raw, err := pipe.SyscallConn()
	if err != nil {
		return err
	}
	if closed := raw.Control(func(fd uintptr) { _, err = io.CopyN(out, descriptor(fd), maxBuffered) }); closed != nil {
		return closed
	}
	switch err {
	case io.EOF:
		return nil
	case nil, syscall.EAGAIN: // a process goes on printing, or could
		return errKeptOpen
	}
	return err
}

// descriptor reads from a pipe of os.Pipe without waiting.
type descriptor int

func (d descriptor) Read(buffer []byte) (int, error) {
	n, err := syscall.Read(int(d), buffer)
	if n <= 0 {
		return 0, cmp.Or(err, io.EOF)
	}
	return n, nil
}
