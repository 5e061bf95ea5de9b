package libvirtprovisioning

import (
	"encoding/binary"
	"net"
	"testing"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// refusing is a connection to the daemon that answers each DomainCreateXML itself, with an error.
type refusing struct {
	code    libvirt.ErrorNumber
	message string
}

// The header of a packet has these numbers, of four bytes each.
const (
	atProcedure = 12
	atType      = 16
	atStatus    = 24
	headerSize  = 28

	createXML = 10
)

func (r refusing) Dial() (net.Conn, error) {
	server, err := net.Dial("unix", daemon)
	if err != nil {
		return nil, err
	}
	client, near := net.Pipe()
	go func() { // until either side has closed
		defer near.Close()
		defer server.Close()
		for call := readPacket(near); call != nil; call = readPacket(near) {
			if binary.BigEndian.Uint32(call[atProcedure:]) == createXML {
				near.Write(r.answer(call))
			} else if _, err := server.Write(call); err == nil {
				near.Write(readPacket(server))
			}
		}
	}()
	return client, nil
}

// readPacket returns nil at the end of the connection.
func readPacket(conn net.Conn) []byte {
	var size uint32
	if binary.Read(conn, binary.BigEndian, &size) != nil {
		return nil
	}
	rest := make([]byte, size-4)
	if binary.Read(conn, binary.BigEndian, rest) != nil {
		return nil
	}
	return append(binary.BigEndian.AppendUint32(nil, size), rest...)
}

func (r refusing) answer(call []byte) []byte {
	packet := call[:headerSize]
	for _, number := range []uint32{uint32(r.code), 0, 1, uint32(len(r.message))} { // the 1 says that a message follows
		packet = binary.BigEndian.AppendUint32(packet, number)
	}
	packet = append(append(packet, r.message...), make([]byte, -len(r.message)&3+4)...) // padding, and the level
	binary.BigEndian.PutUint32(packet, uint32(len(packet)))
	binary.BigEndian.PutUint32(packet[atType:], 1)   // a reply
	binary.BigEndian.PutUint32(packet[atStatus:], 1) // an error
	return packet
}

// libvirt has no quotas, and does not throttle.
func TestAnswers(t *testing.T) {
	for answer, means := range map[refusing]providertest.Meaning{
		{libvirt.ErrInternalError, "cannot set up guest memory 'pc.ram': Cannot allocate memory"}:        providertest.SoldOut,
		{libvirt.ErrSystemError, "No space left on device"}:                                              providertest.SoldOut,
		{libvirt.ErrOperationInvalid, "PCI device 0000:01:00.0 is in use by driver QEMU, domain other"}:  providertest.SoldOut,
		{libvirt.ErrSystemError, "Cannot access storage file '/image.qcow2': No such file or directory"}: providertest.InvalidSpec,
		{libvirt.ErrOperationInvalid, "network 'default' is not active"}:                                 providertest.Refused,
		{libvirt.ErrDomExist, "this domain exists already"}:                                              providertest.Unknown,
	} {
		t.Run(answer.message, func(t *testing.T) {
			p, err := New(Config{Secret: make(sshboot.Secret, 32), Template: testTemplate, Connect: func() (*libvirt.Libvirt, error) {
				conn := libvirt.NewWithDialer(answer)
				return conn, conn.ConnectToURI("test:///default")
			}})
			require.NoError(t, err)
			defer func() { require.NoError(t, p.Close()) }()
			providertest.CheckAnswer(t, means, p, group)
		})
	}
}
