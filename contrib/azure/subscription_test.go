// This file has the state of the test server: its VMs, their parts and their operations.

package azureprovisioning

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	compute "github.com/Azure/azure-sdk-for-go/sdk/resourcemanager/compute/armcompute/v9"
	"golang.org/x/crypto/ssh"
)

const (
	token            = "the-access-token"
	subscriptionID   = "00000000-0000-0000-0000-000000000000"
	subscriptionPath = "/subscriptions/" + subscriptionID
	resourceGroup    = "Fleet"
	groupPath        = subscriptionPath + "/resourceGroups/" + resourceGroup
	location         = "westeurope"
	subnet           = groupPath + "/providers/Microsoft.Network/virtualNetworks/fleet/subnets/default"
	ubuntu           = "Canonical:ubuntu-24_04-lts:server:latest"
)

var (
	notFound  = &apiError{404, "ResourceNotFound", "The resource was not found.", ""}
	throttled = &apiError{429, "OperationNotAllowed", "Too many requests have used up the quota of this subscription.", ""}
	overQuota = &apiError{409, "OperationNotAllowed", "The operation would exceed the approved standardBSFamily Cores quota.", ""}
)

// subscription has one resource group. Set its first fields before the first request.
type subscription struct {
	url                    string
	createTime, deleteTime time.Duration
	lag                    time.Duration // how long reads lack a new VM
	unlimited              bool          // no request is throttled
	full                   bool          // the quota is used up
	soldOut                string        // a zone
	skus                   []object      // the sizes, with their restrictions

	mu         sync.Mutex
	machines   map[string]*machine
	parts      map[string]object // disks, addresses, and interfaces with their IP configuration, by ID
	operations map[string]*operation
	buckets    map[string]*bucket
	faults     map[string][]*apiError // the next answers to a call; nil lets one pass
	made       int
	updates    int // creates that were taken for updates
}

// newSubscription returns a subscription with the documented rate limits. Its times are assumed.
func newSubscription() *subscription {
	return &subscription{
		url: "https://127.0.0.1:1", createTime: 47 * time.Second, deleteTime: 42 * time.Second,
		machines: map[string]*machine{}, parts: map[string]object{}, operations: map[string]*operation{},
		buckets: map[string]*bucket{}, faults: map[string][]*apiError{},
	}
}

type operation struct {
	endsAt  time.Time
	failure *apiError
}

func (o *operation) over() bool { return !time.Now().Before(o.endsAt) }

func (o *operation) status() object {
	switch {
	case !o.over():
		return object{"status": "InProgress"}
	case o.failure != nil:
		return object{"status": "Failed", "error": o.failure}
	}
	return object{"status": "Succeeded"}
}

type machine struct {
	name      string
	order     compute.VirtualMachine
	createdAt time.Time
	operation *operation // the last one
	deleting  bool
	power     string // once the operation is over
	nics      []*compute.NetworkInterfaceReference
	tied      []string // the parts that go with it
}

func (m *machine) progress() string {
	switch {
	case m.deleting && !m.operation.over():
		return "Deleting"
	case !m.operation.over():
		return "Creating"
	case m.operation.failure != nil:
		return "Failed"
	}
	return "Succeeded"
}

func (m *machine) model() *compute.VirtualMachine {
	return &compute.VirtualMachine{
		ID: new(groupPath + "/providers/Microsoft.Compute/virtualMachines/" + m.name), Name: &m.name, Location: m.order.Location, Tags: m.order.Tags,
		Properties: &compute.VirtualMachineProperties{
			ProvisioningState: new(m.progress()), TimeCreated: &m.createdAt, NetworkProfile: &compute.NetworkProfile{NetworkInterfaces: m.nics},
		},
	}
}

func (m *machine) view() *compute.VirtualMachineInstanceView {
	status, power := &compute.InstanceViewStatus{Code: new("ProvisioningState/" + strings.ToLower(m.progress()))}, m.power
	switch m.progress() {
	case "Creating":
		power = "stopped" // Azure may show this for a moment
	case "Failed":
		status.Code, status.Message = new(*status.Code+"/"+m.operation.failure.Code), &m.operation.failure.Message
	}
	view := &compute.VirtualMachineInstanceView{Statuses: []*compute.InstanceViewStatus{status}}
	if power != "" {
		view.Statuses = append(view.Statuses, &compute.InstanceViewStatus{Code: new("PowerState/" + power)})
	}
	return view
}

// lock also finishes the deletes whose time has come.
func (s *subscription) lock() (unlock func()) {
	s.mu.Lock()
	for name, m := range s.machines {
		if m.deleting && m.operation.over() && m.operation.failure == nil {
			delete(s.machines, name)
			for _, id := range m.tied {
				delete(s.parts, id)
			}
		}
	}
	return s.mu.Unlock
}

func (s *subscription) hides(m *machine) bool { return time.Since(m.createdAt) < s.lag }

// check returns what Azure would say about a create, or nil.
func (s *subscription) check(order compute.VirtualMachine) *apiError {
	p := order.Properties
	invalid := func(target string) *apiError {
		return &apiError{400, "InvalidParameter", "The value of parameter " + target + " is invalid.", target}
	}
	data, err := base64.StdEncoding.DecodeString(value(p.OSProfile.CustomData))
	keys := p.OSProfile.LinuxConfiguration.SSH.PublicKeys
	switch {
	case value(p.StorageProfile.ImageReference.Publisher) != "Canonical":
		return &apiError{404, "PlatformImageNotFound", "The platform image is not available.", "imageReference"}
	case !strings.HasPrefix(string(*p.HardwareProfile.VMSize), "Standard_"):
		return invalid("vmSize")
	case *p.OSProfile.AdminUsername == "root":
		return invalid("adminUsername")
	case err != nil || len(data) > 65535:
		return invalid("osProfile.customData")
	case len(keys) == 0 || slices.ContainsFunc(keys, func(key *compute.SSHPublicKey) bool {
		_, _, _, _, err := ssh.ParseAuthorizedKey([]byte(*key.KeyData))
		return err != nil || *key.Path != "/home/"+*p.OSProfile.AdminUsername+"/.ssh/authorized_keys"
	}):
		return invalid("linuxConfiguration.ssh.publicKeys.keyData")
	case p.NetworkProfile.NetworkAPIVersion == nil:
		return invalid("networkApiVersion")
	case len(order.Tags) > 50 || slices.ContainsFunc(slices.Collect(maps.Values(order.Tags)), func(text *string) bool { return utf8.RuneCountInString(*text) > 256 }):
		return invalid("tags")
	case s.full:
		return overQuota
	}
	return nil
}

func (s *subscription) create(name string, order compute.VirtualMachine, ifNoneMatch string) (*machine, error) {
	if err := s.check(order); err != nil { // also for a VM that exists
		return nil, err
	}
	if m := s.machines[name]; m != nil && ifNoneMatch == "*" {
		return nil, &apiError{412, "PreconditionFailed", "The resource exists.", ""}
	} else if m != nil {
		s.updates++
		return m, nil
	}
	m := &machine{name: name, order: order, createdAt: time.Now(), operation: &operation{endsAt: time.Now().Add(s.createTime)}, power: "running"}
	s.machines[name] = m
	s.made++
	add := func(kind string, tied bool, properties object) string {
		id := fmt.Sprintf("%s/providers/%s/%s-%d", groupPath, kind, name, len(s.parts))
		if s.parts[id] = properties; tied {
			m.tied = append(m.tied, id)
		}
		return id
	}
	storage := order.Properties.StorageProfile
	add("Microsoft.Compute/disks", value(storage.OSDisk.DeleteOption) == "Delete", object{})
	for _, disk := range storage.DataDisks {
		add("Microsoft.Compute/disks", value(disk.DeleteOption) == "Delete", object{})
	}
	for _, nic := range order.Properties.NetworkProfile.NetworkInterfaceConfigurations {
		ip, tied := nic.Properties.IPConfigurations[0].Properties, value(nic.Properties.DeleteOption) == "Delete"
		if *ip.Subnet.ID != subnet {
			m.operation.failure, m.power = &apiError{Code: "InvalidResourceReference", Message: "The subnet was not found."}, ""
			break
		}
		properties := object{"primary": true, "privateIPAddress": "10.0.0.4"}
		if public := ip.PublicIPAddressConfiguration; public != nil {
			tied := tied && value(value(public.Properties).DeleteOption) == "Delete"
			properties["publicIPAddress"] = add("Microsoft.Network/publicIPAddresses", tied, object{"ipAddress": "192.0.2.1"})
		}
		id := add("Microsoft.Network/networkInterfaces", tied, properties)
		m.nics = append(m.nics, &compute.NetworkInterfaceReference{ID: &id})
	}
	if len(order.Zones) > 0 && *order.Zones[0] == s.soldOut {
		m.operation.failure, m.power = &apiError{Code: "ZonalAllocationFailed", Message: "There is no capacity for this size in this zone."}, ""
	}
	return m, nil
}

func (s *subscription) delete(m *machine) *operation {
	if !m.deleting || m.operation.over() {
		m.deleting, m.operation = true, &operation{endsAt: time.Now().Add(s.deleteTime)}
	}
	return m.operation
}

// fail sets the next answers to a call.
func (s *subscription) fail(call string, answers ...*apiError) {
	defer s.lock()()
	s.faults[call] = append(s.faults[call], answers...)
}

// pending returns how many answers of fail have not been given.
func (s *subscription) pending() int {
	defer s.lock()()
	return len(slices.Concat(slices.Collect(maps.Values(s.faults))...))
}

// edit changes a VM, which may be named by its lease.
func (s *subscription) edit(name string, change func(*machine)) {
	defer s.lock()()
	change(cmp.Or(s.machines[name], s.machines[strings.TrimPrefix(name, "fleet/")]))
}

// names returns the names of the VMs.
func (s *subscription) names() []string {
	defer s.lock()()
	return slices.Sorted(maps.Keys(s.machines))
}

// billed returns the names of the VMs and the IDs of all parts.
func (s *subscription) billed() []string {
	defer s.lock()()
	return slices.AppendSeq(slices.Collect(maps.Keys(s.machines)), maps.Keys(s.parts))
}
