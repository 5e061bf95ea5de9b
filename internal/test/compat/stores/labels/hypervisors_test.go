// This file has vSphere and libvirt.

package labels

import (
	"context"
	"encoding/binary"
	"encoding/xml"
	"io"
	"net"
	"testing"

	golibvirt "github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"
	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	p "github.com/swactor/provisioning"
	libvirt "github.com/swactor/provisioning/contrib/libvirt"
	vsphere "github.com/swactor/provisioning/contrib/vsphere"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

func TestVSphere(t *testing.T) { expectSameMarks(t, "vsphere.json", vsphereMarks) }
func TestLibvirt(t *testing.T) { expectSameMarks(t, "libvirt.json", libvirtMarks) }

// vsphereMarks returns the lease, the name and the notes of a clone.
func vsphereMarks(t *testing.T, key p.ExternalKey) marks {
	clones := make(chan *types.CloneVM_Task, 1)
	provider, _ := openVSphere(t, func(call any) {
		if clone, ok := call.(*types.CloneVM_Task); ok {
			clones <- clone
		}
	})
	result, err := provider.CreateLease(t.Context(), createRequest(key, vsphereShape))
	fixture.Must(t, err)
	clone := <-clones
	return marks{"lease": result.Lease, "name": clone.Name, "notes": clone.Spec.Config.Annotation}
}

const vsphereFolder = "/DC0/vm"

var vsphereShape = p.NodeShape{Image: "/DC0/vm/DC0_C0_RP0_VM0"}

// openVSphere starts govmomi's simulator, which shows each call to observe. It also returns a client for an administrator.
func openVSphere(t *testing.T, observe func(call any)) (*vsphere.Provider, *govmomi.Client) {
	model := simulator.VPX()
	fixture.Must(t, model.Create())
	t.Cleanup(model.Remove)
	model.Map().Handler = func(_ *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
		observe(method.Body)
		return nil, nil
	}
	server := model.Service.NewServer()
	t.Cleanup(server.Close)
	connect := func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, server.URL, true) }
	provider, err := vsphere.New(vsphere.Config{Secret: []byte(secret), Folder: vsphereFolder, Pool: "/DC0/host/DC0_C0/Resources", Connect: connect})
	fixture.Must(t, err)
	client, err := connect(t.Context())
	fixture.Must(t, err)
	return provider, client
}

// libvirtMarks returns the name, the UUID and the label of a domain.
func libvirtMarks(t *testing.T, key p.ExternalKey) marks {
	domains := make(chan []byte, 1)
	provider := openLibvirt(t, func(procedure uint32, arguments []byte) []byte {
		if procedure == domainCreateXML {
			domain, _ := cutText(arguments)
			domains <- []byte(domain)
		}
		return nil
	})
	if _, err := provider.CreateLease(t.Context(), createRequest(key, p.NodeShape{Image: "/image"})); len(domains) == 0 {
		t.Fatalf("libvirt received no domain: %v", err)
	}
	var domain struct {
		Name string `xml:"name"`
		UUID string `xml:"uuid"`
		Key  struct {
			XMLName xml.Name
			Label   string `xml:",chardata"`
		} `xml:"metadata>key"`
	}
	fixture.Must(t, xml.Unmarshal(<-domains, &domain))
	return marks{"domain": domain}
}

// These are procedures of libvirt's RPC.
const (
	connectOpen            = 1
	domainCreateXML        = 10
	domainDefineXML        = 11
	domainGetXMLDesc       = 14
	authList               = 66
	poolGetXMLDesc         = 88
	volumeDelete           = 94
	volumeLookupByName     = 95
	domainUndefineFlags    = 231
	domainDestroyFlags     = 234
	poolLookupByTargetPath = 391
)

// A libvirtAnswer returns the reply to a call, or nil for the error "no such domain".
type libvirtAnswer func(procedure uint32, arguments []byte) []byte

func openLibvirt(t *testing.T, answer libvirtAnswer) *libvirt.Provider {
	client, server := net.Pipe()
	t.Cleanup(func() { server.Close() })
	go serveLibvirt(server, answer)
	provider, err := libvirt.New(libvirt.Config{Secret: []byte(secret), Connect: func() (*golibvirt.Libvirt, error) {
		conn := golibvirt.NewWithDialer(dialers.NewAlreadyConnected(client))
		return conn, conn.Connect()
	}})
	fixture.Must(t, err)
	return provider
}

// serveLibvirt speaks libvirt's RPC until conn closes. It accepts the login itself.
func serveLibvirt(conn net.Conn, answer libvirtAnswer) {
	const typeReply, statusError = 1, 1
	defer conn.Close()
	var header struct{ Length, Program, Version, Procedure, Type, Serial, Status uint32 }
	for binary.Read(conn, binary.BigEndian, &header) == nil {
		body := make([]byte, int(header.Length)-binary.Size(header))
		if _, err := io.ReadFull(conn, body); err != nil {
			return
		}
		reply := make([]byte, 4) // an empty list
		if header.Procedure != connectOpen && header.Procedure != authList {
			reply = answer(header.Procedure, body)
		}
		if reply == nil {
			header.Status, reply = statusError, append(binary.BigEndian.AppendUint32(nil, uint32(golibvirt.ErrNoDomain)), make([]byte, 16)...)
		}
		header.Type, header.Length = typeReply, uint32(binary.Size(header)+len(reply))
		if binary.Write(conn, binary.BigEndian, header) != nil || binary.Write(conn, binary.BigEndian, reply) != nil {
			return
		}
	}
}

// encodeTexts returns some strings in the form of that RPC, which pads each to four bytes.
func encodeTexts(texts ...string) (encoded []byte) {
	for _, text := range texts {
		encoded = append(binary.BigEndian.AppendUint32(encoded, uint32(len(text))), text...)
		encoded = append(encoded, make([]byte, -len(text)&3)...)
	}
	return encoded
}

// cutText decodes the first of them.
func cutText(encoded []byte) (text string, rest []byte) {
	length := int(binary.BigEndian.Uint32(encoded))
	return string(encoded[4:][:length]), encoded[4+(length+3)&^3:]
}
