package libvirtprovisioning

import (
	"encoding/binary"
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/digitalocean/go-libvirt"
	"github.com/stretchr/testify/require"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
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

func TestAnswers(t *testing.T) {
	const (
		errorCodes = "virErrorNumber in libvirt's API"
		noCloud    = "libvirt has no such thing"
		noCheck    = "libvirt does not look into an image, so the machine starts and does not boot"
		unreported = "no report was found"
	)
	answers.Check(t, answers.Table[refusing]{
		Answers: map[answers.Entry][]answers.Answer[refusing]{
			answers.MissingImage: answers.From(answers.Assumed,
				refusing{libvirt.ErrSystemError, "Cannot access storage file '/image.qcow2': No such file or directory"}),
			answers.UnfitType:    answers.From(errorCodes, refusing{libvirt.ErrConfigUnsupported, "unsupported configuration"}),
			answers.NotPermitted: answers.From(errorCodes, refusing{libvirt.ErrAccessDenied, "access denied"}),
			answers.WrongSetting: answers.From(answers.Assumed, refusing{libvirt.ErrOperationInvalid, "network 'default' is not active"}),
			answers.Shortage: slices.Concat(
				answers.From("https://github.com/kubernetes/minikube/issues/6366",
					refusing{libvirt.ErrInternalError, "cannot set up guest memory 'pc.ram': Cannot allocate memory"}),
				answers.From(answers.Assumed,
					refusing{libvirt.ErrSystemError, "No space left on device"},
					refusing{libvirt.ErrOperationInvalid, "PCI device 0000:01:00.0 is in use by driver QEMU, domain other"})),
			answers.InternalError: answers.From(errorCodes, refusing{libvirt.ErrDomExist, "this domain exists already"}),
			answers.AlreadyGone:   answers.From("libvirtd, which gives the answer in this test", refusing{code: libvirt.ErrNoDomain}),
		},
		NoneKnown: map[answers.Entry]string{
			answers.MissingImage:      unreported,
			answers.ForbiddenImage:    unreported,
			answers.WrongArchitecture: noCheck,
			answers.ImageTooLarge:     "the disk has the size of the image",
			answers.MissingType:       "a type is only a number of CPUs and an amount of memory",
			answers.BadCredentials:    "they fail the user's own Connect, before any create",
			answers.WrongSetting:      unreported,
			answers.Eviction:          noCloud,
			answers.BrokenHost:        "there is only one host",
			answers.Quota:             noCloud,
			answers.FullNetwork:       "the machine starts, and gets no address",
			answers.RateLimit:         noCloud,
		},
	}, func(t *testing.T, means providertest.Meaning, answer refusing) {
		p, err := New(Config{Secret: make(sshboot.Secret, 32), Template: testTemplate, Connect: func() (*libvirt.Libvirt, error) {
			conn := libvirt.NewWithDialer(answer)
			return conn, conn.ConnectToURI("test:///default")
		}})
		require.NoError(t, err)
		defer func() { require.NoError(t, p.Close()) }()
		providertest.CheckAnswer(t, means, p, group)
	}, func(t *testing.T, answer refusing) {
		p, _ := open(t)
		answers.RequireGone(t, p, group.Shape, func(lease provisioning.ProviderLeaseID) {
			_, err := call(t.Context(), p, func(conn *libvirt.Libvirt) (libvirt.Domain, error) {
				domain, err := conn.DomainLookupByName(string(lease))
				if err == nil {
					err = conn.DomainDestroy(domain)
				}
				if err != nil {
					return domain, fmt.Errorf("the domain could not be removed: %s", err.Error())
				}
				return domain, conn.DomainDestroy(domain)
			})
			require.True(t, isCode(err, answer.code), "the answer to a second destroy: %v", err)
		})
	})
}
