package libvirtprovisioning

import (
	"encoding/base64"
	"encoding/xml"
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/crypto/ssh"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot"
)

// Domain has what a template needs to describe a machine. Name, UUID and Metadata must be
// part of the description.
type Domain struct {
	Name, UUID string
	// Metadata is the element metadata, by which the machine is found.
	Metadata string
	// Seed is the element sysinfo. It has the SSH keys of the machine as a credential
	// of systemd, which needs version 252 or later in the guest. With a [Config].Pool it is
	// an empty element, and the disk vdz is added to the devices.
	Seed string
	// CPUs and MemoryMB come from the InstanceType, such as "2x4096".
	CPUs, MemoryMB int
	Spec           provisioning.LogicalNodeSpec
}

// DefaultTemplate is a text/template for a [Domain]. The function xml escapes a text.
//
// Shape.Image is the path of an image on the host. All machines share it. What they
// write goes to a temporary file that ends with the machine.
const DefaultTemplate = `<domain type='kvm'>
  <name>{{.Name}}</name>
  <uuid>{{.UUID}}</uuid>
  {{.Metadata}}
  <memory unit='MiB'>{{.MemoryMB}}</memory>
  <vcpu>{{.CPUs}}</vcpu>
  {{.Seed}}
  <os><type>hvm</type><smbios mode='sysinfo'/></os>
  <features><acpi/></features>
  <cpu mode='host-passthrough'/>
  <on_crash>destroy</on_crash>
  <devices>
    <disk type='file' device='disk'>
      <driver name='qemu' type='qcow2'/>
      <source file='{{xml .Spec.Shape.Image}}'/>
      <target dev='vda' bus='virtio'/>
      <transient shareBacking='yes'/>
    </disk>
    <interface type='network'><source network='default'/><model type='virtio'/></interface>
    <serial type='pty'/>
    <rng model='virtio'><backend model='random'>/dev/urandom</backend></rng>
  </devices>
</domain>`

// panicDevice tells libvirt of a kernel panic. Without it, on_crash does nothing.
const panicDevice = "<panic/>"

// addDevice adds a device to the XML of a domain.
func addDevice(domain, device string) string {
	return strings.Replace(domain, "</devices>", device+"</devices>", 1)
}

// describe returns the XML of the domain of an attempt.
func (p *Provider) describe(key provisioning.ExternalKey, spec provisioning.LogicalNodeSpec) (string, error) {
	cpus, memory, err := size(spec.Shape.InstanceType)
	if err != nil {
		return "", err
	}
	seed := "<sysinfo type='smbios'/>"
	if p.config.Pool == "" {
		seed = fmt.Sprintf("<sysinfo type='smbios'><oemStrings><entry>io.systemd.credential.binary:tmpfiles.extra=%s</entry></oemStrings></sysinfo>",
			encode(p.files(key)))
	}
	var text strings.Builder
	err = p.template.Execute(&text, Domain{
		Name: key.Name(63), UUID: key.UUID(), CPUs: cpus, MemoryMB: memory, Spec: spec,
		Metadata: metadata(key),
		Seed:     seed,
	})
	return text.String(), err
}

// namespace identifies the metadata of this package.
const namespace = "https://github.com/swactor/provisioning"

// metadata returns an element with the label of a key.
func metadata(key provisioning.ExternalKey) string {
	return fmt.Sprintf("<metadata><p:key xmlns:p='%s'>%s</p:key></metadata>", namespace, escape(key.Label()))
}

func escape(text string) string {
	var b strings.Builder
	xml.EscapeText(&b, []byte(text)) // a Builder returns no errors
	return b.String()
}

// files returns lines for systemd-tmpfiles that write the SSH keys of a machine.
func (p *Provider) files(key provisioning.ExternalKey) string {
	login := ssh.MarshalAuthorizedKey(p.config.Secret.LoginKey().PublicKey())
	return fmt.Sprintf(`d /etc/ssh 0755 root root -
f+~ /etc/ssh/ssh_host_ed25519_key 0600 root root - %s
d /root/.ssh 0700 root root -
f+~ /root/.ssh/authorized_keys 0600 root root - %s
`, encode(p.config.Secret.HostKeyFile(key)), encode(string(login)))
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// size parses an InstanceType, by default one CPU and 1 GB.
func size(instanceType string) (cpus, memoryMB int, err error) {
	if instanceType == "" {
		return 1, 1024, nil
	}
	first, second, _ := strings.Cut(instanceType, "x")
	cpus, err = strconv.Atoi(first)
	if err == nil {
		memoryMB, err = strconv.Atoi(second)
	}
	if err != nil || cpus < 1 || memoryMB < 1 {
		return 0, 0, fmt.Errorf("%q is not the number of CPUs and the memory in MB, such as 2x4096", instanceType)
	}
	return cpus, memoryMB, nil
}

// ValidateGroup refuses groups that libvirt would refuse, and warns of fields that have no
// effect.
func (p *Provider) ValidateGroup(group provisioning.NodeGroupSpec) (faults []provisioning.ShapeFault) {
	if _, _, err := size(group.Shape.InstanceType); err != nil {
		faults = append(faults, provisioning.ShapeFault{Field: "shape.instanceType", Problem: err.Error()})
	}
	if !filepath.IsAbs(group.Shape.Image) {
		faults = append(faults, provisioning.ShapeFault{Field: "shape.image", Problem: "is not the path of a file on the host"})
	}
	if group.Shape.Zone != "" && !strings.Contains(p.config.Template, ".Zone") {
		faults = append(faults, provisioning.ShapeFault{Field: "shape.zone", Problem: "is not supported, because the template does not read it"})
	}
	var ignored sshboot.Faults
	ignored.Unsupported(group.Shape, "is ignored, because the template does not read it", "image", "instanceType", "zone")
	ignored = slices.DeleteFunc(ignored, func(f provisioning.ShapeFault) bool { // "shape.diskGB" is ".DiskGB" there
		return strings.Contains(strings.ToLower(p.config.Template), strings.ToLower(strings.TrimPrefix(f.Field, "shape")))
	})
	user := group.Boot.SSHUser
	ignored.Check(p.config.Pool == "" && user != "" && user != "root", "boot.sshUser", "gets no key: without a storage pool the seed has one for root only")
	p.warnings.Log(group.GroupID, ignored)
	return faults
}
