package sshlink

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
)

// hangUpAfterForward plays a machine that grants the port, and loses its connection in the same instant.
func hangUpAfterForward(conn net.Conn, config *ssh.ServerConfig) {
	defer conn.Close()
	_, channels, requests, err := ssh.NewServerConn(conn, config)
	if err != nil {
		return // the client sees that too
	}
	go func() {
		for offer := range channels {
			_ = offer.Reject(ssh.Prohibited, "there is no earlier login") // the client may have gone
		}
	}()
	if request := <-requests; request != nil {
		_ = request.Reply(true, nil) // the client may have gone
	}
}

// A link that hung here would count as up, so nobody would dial its machine again, and Run would never return.
func TestALinkEndsWithAConnectionThatIsCutAsThePortIsGranted(t *testing.T) {
	link := tunnel{secret: newHome(t).Secret, far: "127.0.0.1:8481"}
	config := &ssh.ServerConfig{NoClientAuth: true}
	config.AddHostKey(loginKey(link.secret, provisioning.ExternalKey{}))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer listener.Close()
	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go hangUpAfterForward(conn, config)
		}
	}()
	at := &provisioning.SSHEndpoint{Host: "127.0.0.1", Port: uint16(listener.Addr().(*net.TCPAddr).Port)}

	for range 300 { // the end of the connection has to overtake the answer
		ended := make(chan error, 1)
		go func() { ended <- link.serve(context.Background(), provisioning.ExternalKey{}, at, func() {}) }()
		select {
		case err := <-ended:
			require.ErrorContains(t, err, "has ended")
		case <-time.After(time.Minute):
			t.Fatal("the link has outlived its connection")
		}
	}
}
