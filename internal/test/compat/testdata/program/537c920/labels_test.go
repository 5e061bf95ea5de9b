// This file records what OpenStack, vSphere and libvirt receive with a create.

package compat

import (
	"context"
	"encoding/binary"
	"encoding/xml"
	"io"
	"net"
	"testing"

	golibvirt "github.com/digitalocean/go-libvirt"
	"github.com/digitalocean/go-libvirt/socket/dialers"
	"github.com/gophercloud/gophercloud/v2"
	"github.com/vmware/govmomi"
	"github.com/vmware/govmomi/simulator"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	p "github.com/swactor/provisioning"
	libvirt "github.com/swactor/provisioning/contrib/libvirt"
	openstack "github.com/swactor/provisioning/contrib/openstack"
	"github.com/swactor/provisioning/contrib/sshboot"
	vsphere "github.com/swactor/provisioning/contrib/vsphere"
)

func newOpenStack(url string) (sshboot.Provider, error) {
	client := &gophercloud.ProviderClient{ReauthFunc: func(context.Context) error { return nil }}
	return openstack.New(openstack.Config{Secret: secret, Compute: &gophercloud.ServiceClient{ProviderClient: client, Endpoint: url + "/"}})
}

func createRequest(key p.ExternalKey, image string) p.CreateLeaseRequest {
	return p.CreateLeaseRequest{Key: key, SlotAttempt: 1, Spec: p.LogicalNodeSpec{Shape: p.NodeShape{Image: image}}}
}

// vsphereLabels returns the lease, the name and the notes of a clone in govmomi's simulator.
func vsphereLabels(t *testing.T, key p.ExternalKey) []any {
	model := simulator.VPX()
	must(t, model.Create())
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
	provider, err := vsphere.New(vsphere.Config{Secret: secret, Folder: "/DC0/vm", Pool: "/DC0/host/DC0_C0/Resources",
		Connect: func(ctx context.Context) (*govmomi.Client, error) { return govmomi.NewClient(ctx, server.URL, true) }})
	must(t, err)
	result, err := provider.CreateLease(t.Context(), createRequest(key, "/DC0/vm/DC0_C0_RP0_VM0"))
	must(t, err)
	clone := <-clones
	return []any{result.Lease, clone.Name, clone.Spec.Config.Annotation}
}

// libvirtLabels returns the name, the UUID and the label of a domain.
func libvirtLabels(t *testing.T, key p.ExternalKey) any {
	client, server := net.Pipe()
	defer server.Close()
	domains := make(chan []byte, 1)
	go serveLibvirt(server, domains)
	provider, err := libvirt.New(libvirt.Config{Secret: secret, Connect: func() (*golibvirt.Libvirt, error) {
		conn := golibvirt.NewWithDialer(dialers.NewAlreadyConnected(client))
		return conn, conn.Connect()
	}})
	must(t, err)
	if _, err = provider.CreateLease(t.Context(), createRequest(key, "/image")); len(domains) == 0 {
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
	must(t, xml.Unmarshal(<-domains, &domain))
	return domain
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

// The type has moved, so apidiff no longer compares its fields.
var _ = func(a sshboot.Attempt) (p.ExternalKey, p.LogicalNodeSpec, p.ProviderLeaseID, *p.SSHEndpoint) {
	return a.Key, a.Spec, a.Lease, a.Endpoint
}
