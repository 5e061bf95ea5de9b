// This file gives the example of a job a port of its own, so that jobs in several directories can run at once.
//
// The port is chosen when the file is written, and not when the job starts. Machines keep the address that they have
// booted with, so a service that restarts has to listen on the same port again.

package cli

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"net"
	"regexp"
	"strconv"
	"syscall"
)

const (
	// exampleHome is the address of the service in the examples whose machines are local processes.
	exampleHome = "127.0.0.1:8443"

	// The ports for jobs lie below those that Linux and macOS give to outgoing connections, and below the node ports of Kubernetes.
	firstJobPort, jobPorts = 20000, 10000
)

var taskKey = regexp.MustCompile(`(?m)^ +task:`)

// withOwnPort returns an example that has a task with a random port that is free now. It leaves any other example as it is.
func withOwnPort(example []byte) ([]byte, error) {
	if !taskKey.Match(example) || !bytes.Contains(example, []byte(exampleHome)) {
		return example, nil
	}
	address, err := findFreeAddress(rand.N(jobPorts))
	return bytes.ReplaceAll(example, []byte(exampleHome), []byte(address)), err
}

// findFreeAddress tries the ports for jobs in turn, beginning at an offset. A sandbox may forbid listening altogether.
// The port is then taken on trust, because the job may run elsewhere.
func findFreeAddress(offset int) (string, error) {
	for i := range jobPorts {
		address := net.JoinHostPort("127.0.0.1", strconv.Itoa(firstJobPort+(offset+i)%jobPorts))
		listener, err := net.Listen("tcp", address)
		if err == nil {
			return address, listener.Close()
		}
		if !errors.Is(err, syscall.EADDRINUSE) {
			return address, nil
		}
	}
	return "", errors.New("no port is free for the job; stop a program that listens on many ports")
}
