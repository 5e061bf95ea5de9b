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

// vsphereMarks returns the lease, the name and the notes of a clone in govmomi's simulator.
func vsphereMarks(t *testing.T, key p.ExternalKey) marks {
	model := simulator.VPX()
	fixture.Must(t, model.Create())
	defer model.Remove()
	clones := make(chan *types.CloneVM_Task, 1)
	model.Map().Handler = func(_ *simulator.Context, method *simulator.Method) (mo.Reference, types.BaseMethodFault) {
		if clone, ok := method.Body.(*types.CloneVM_Task); ok {
			clones <- clone
		}
		return nil, nil
	}
	server := model.Service.NewServer()
	defer server.Close()
	provider, err := vsphere.New(vsphere.Config{Secret: []byte(secret), Folder: "/DC0/vm", Pool: "/DC0/host/DC0_C0/Resources",
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, server.URL, true) }})
	fixture.Must(t, err)
	result, err := provider.CreateLease(t.Context(), createRequest(key, p.NodeShape{Image: "/DC0/vm/DC0_C0_RP0_VM0"}))
	fixture.Must(t, err)
	clone := <-clones
	return marks{"lease": result.Lease, "name": clone.Name, "notes": clone.Spec.Config.Annotation}
}

// libvirtMarks returns the name, the UUID and the label of a domain.
func libvirtMarks(t *testing.T, key p.ExternalKey) marks {
	client, server := net.Pipe()
	defer server.Close()
	domains := make(chan []byte, 1)
	go serveLibvirt(server, domains)
	provider, err := libvirt.New(libvirt.Config{Secret: []byte(secret), Connect: func() (*golibvirt.Libvirt, error) {
		conn := golibvirt.NewWithDialer(dialers.NewAlreadyConnected(client))
		return conn, conn.Connect()
	}})
	fixture.Must(t, err)
	if _, err = provider.CreateLease(t.Context(), createRequest(key, p.NodeShape{Image: "/image"})); len(domains) == 0 {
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

// serveLibvirt speaks libvirt's RPC until conn closes. It accepts the login, passes on the
// XML of a create, and answers every call about a domain with "no such domain".
func serveLibvirt(conn net.Conn, domains chan<- []byte) {
	const connectOpen, domainCreateXML, authList = 1, 10, 66
	const typeReply, statusError = 1, 1
	defer conn.Close()
	var header struct{ Length, Program, Version, Procedure, Type, Serial, Status uint32 }
	for binary.Read(conn, binary.BigEndian, &header) == nil {
		body := make([]byte, int(header.Length)-binary.Size(header))
		if _, err := io.ReadFull(conn, body); err != nil {
			return
		}
		if header.Procedure == domainCreateXML {
			domains <- body[4:][:binary.BigEndian.Uint32(body)]
		}
		reply := []uint32{0} // an empty list
		if header.Procedure != connectOpen && header.Procedure != authList {
			header.Status, reply = statusError, []uint32{uint32(golibvirt.ErrNoDomain), 0, 0, 0, 0}
		}
		header.Type, header.Length = typeReply, uint32(binary.Size(header)+binary.Size(reply))
		if binary.Write(conn, binary.BigEndian, header) != nil || binary.Write(conn, binary.BigEndian, reply) != nil {
			return
		}
	}
}
