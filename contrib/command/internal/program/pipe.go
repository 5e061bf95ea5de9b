// This file reads the output of a program to its end.

package program

import (
	"cmp"
	"errors"
	"io"
	"os"
	"os/exec"
	"time"
)

// outputDelay is how long the output may stay open after the program has ended.
const outputDelay = 2 * time.Second

// maxBuffered is more than a pipe can hold.
const maxBuffered = 2 << 20

var errKeptOpen = errors.New("the program has left a process that keeps its output open; redirect stdout and stderr of that process")

// start starts a command in a group. The function that it returns waits for the command and for all of its output.
func start(g *group, cmd *exec.Cmd, stdout, stderr io.Writer) (wait func() error, err error) {
	outPipe, err := newPipe(stdout)
	if err != nil {
		return nil, err
	}
	defer outPipe.writer.Close() // the program has its own copy
	errPipe, err := newPipe(stderr)
	if err != nil {
		return nil, err
	}
	defer errPipe.writer.Close()
	cmd.Stdout, cmd.Stderr = outPipe.writer, errPipe.writer
	if err := g.start(cmd); err != nil {
		return nil, err
	}
	return func() error {
		err := cmd.Wait()
		if errors.Is(err, exec.ErrWaitDelay) { // only stdin is left to exec, and the program has succeeded
			err = nil
		}
		deadline := time.Now().Add(outputDelay)
		return cmp.Or(err, outPipe.finish(deadline), errPipe.finish(deadline))
	}, nil
}

// pipe carries stdout or stderr of a program. The pipes of package exec will not do: their WaitDelay also expires
// if our own goroutine is late, and on a busy host that turns a good create into a failed one.
type pipe struct {
	reader, writer *os.File
	copied         chan error
}

// newPipe returns a pipe whose content is copied to out. The caller has to close its writer.
func newPipe(out io.Writer) (*pipe, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	p := &pipe{reader, writer, make(chan error, 1)}
	go func() {
		defer reader.Close()
		p.copied <- p.copyTo(out)
	}()
	return p, nil
}

// copyTo takes the deadline only as the signal to stop waiting. It then reads what is in the pipe, after which the
// kernel says whether a process still has the other end.
func (p *pipe) copyTo(out io.Writer) error {
	if _, err := io.Copy(out, p.reader); !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	n, err := io.Copy(out, io.LimitReader(buffered{p.reader}, maxBuffered))
	if n == maxBuffered { // a process goes on printing
		return errKeptOpen
	}
	return err
}

// finish returns once the output is copied. The error is errKeptOpen if the output has not ended by the deadline.
func (p *pipe) finish(deadline time.Time) error {
	_ = p.reader.SetReadDeadline(deadline) // it fails only if the copy has ended and closed the reader
	return <-p.copied
}

// buffered reads a pipe without waiting. It returns errKeptOpen if the pipe is empty and still has a writer.
type buffered struct{ pipe *os.File }

func (b buffered) Read(buffer []byte) (n int, err error) {
	raw, err := b.pipe.SyscallConn()
	if err != nil {
		return 0, err
	}
	if closed := raw.Control(func(fd uintptr) { n, err = readNow(fd, buffer) }); closed != nil {
		return 0, closed
	}
	return n, err
}
