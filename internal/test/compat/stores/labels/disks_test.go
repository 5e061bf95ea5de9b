// This file has the marks by which vSphere and libvirt tell a machine's own disks from others, and find a machine that was moved.

package labels

import (
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/vmware/govmomi/find"
	inventory "github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	p "github.com/swactor/provisioning"
	vsphere "github.com/swactor/provisioning/contrib/vsphere"
	"github.com/swactor/provisioning/internal/test/compat/stores/internal/fixture"
)

// A clone is a machine in the simulator of vSphere.
type clone struct {
	*inventory.VirtualMachine
	t        *testing.T
	provider *vsphere.Provider
	lease    p.ProviderLeaseID
	folder   *inventory.Folder
	detached atomic.Int32 // disks
}

func rentClone(t *testing.T) *clone {
	c := &clone{t: t}
	provider, client := openVSphere(t, func(call any) {
		if change, ok := call.(*types.ReconfigVM_Task); ok {
			for _, device := range change.Spec.DeviceChange {
				if device.GetVirtualDeviceConfigSpec().Operation == types.VirtualDeviceConfigSpecOperationRemove {
					c.detached.Add(1)
				}
			}
		}
	})
	created, err := provider.CreateLease(t.Context(), createRequest(keys[0], vsphereShape))
	fixture.Must(t, err)
	c.provider, c.lease = provider, created.Lease
	finder := find.NewFinder(client.Client)
	c.folder, err = finder.Folder(t.Context(), vsphereFolder)
	fixture.Must(t, err)
	c.VirtualMachine, err = finder.VirtualMachine(t.Context(), path.Join(vsphereFolder, string(c.lease)))
	fixture.Must(t, err)
	return c
}

func (c *clone) config() *types.VirtualMachineConfigInfo {
	var vm mo.VirtualMachine
	fixture.Must(c.t, c.Properties(c.t.Context(), c.Reference(), []string{"config"}, &vm))
	return vm.Config
}

func (c *clone) finish(task *inventory.Task, err error) {
	c.t.Helper()
	fixture.Must(c.t, err)
	fixture.Must(c.t, task.Wait(c.t.Context()))
}

// options returns those of the provider. They name the machine and its folder by placeholders, because the simulator draws the IDs.
func (c *clone) options() map[string]string {
	placeholders := strings.NewReplacer(c.Reference().Value, "@machine", c.folder.Reference().Value, "@folder")
	all := map[string]string{}
	for key, value := range inventory.OptionValueList(c.config().ExtraConfig).StringMap() {
		if strings.HasPrefix(key, "swactor") {
			all[key] = placeholders.Replace(value)
		}
	}
	return all
}

// replaceOptions makes the machine one that a release has rented.
func (c *clone) replaceOptions(released map[string]string) {
	ids := strings.NewReplacer("@machine", c.Reference().Value, "@folder", c.folder.Reference().Value)
	next := map[string]string{}
	for key := range c.options() {
		next[key] = "" // which deletes it
	}
	for key, value := range released {
		next[key] = ids.Replace(value)
	}
	notes := keys[0].Label() // the simulator drops those of a clone
	c.finish(c.Reconfigure(c.t.Context(), types.VirtualMachineConfigSpec{Annotation: notes, ExtraConfig: inventory.OptionValueListFromMap(next)}))
}

// addDisk puts a disk beside the machine's own, so only the option tells the two apart.
func (c *clone) addDisk() {
	config := c.config()
	devices := inventory.VirtualDeviceList(config.Hardware.Device)
	controller, err := devices.FindDiskController("")
	fixture.Must(c.t, err)
	disk := devices.CreateDisk(controller, types.ManagedObjectReference{}, path.Dir(config.Files.VmPathName)+"/data.vmdk")
	disk.CapacityInKB = 1024
	disk.Backing.(*types.VirtualDiskFlatVer2BackingInfo).Datastore = nil
	fixture.Must(c.t, c.AddDevice(c.t.Context(), disk))
}

func TestVSphereOptions(t *testing.T) {
	record := func(t *testing.T) map[string]string { return rentClone(t).options() }
	fixture.Each(t, "vsphere-options.json", record, func(t *testing.T, released map[string]string) {
		t.Run("moved", func(t *testing.T) {
			c := rentClone(t)
			c.replaceOptions(released)
			other, err := c.folder.CreateFolder(t.Context(), "other")
			fixture.Must(t, err)
			c.finish(other.MoveInto(t.Context(), []types.ManagedObjectReference{c.Reference()}))
			if !slices.Contains(listedKeys(t, c.provider), keys[0]) {
				t.Error("the machine is not listed after a move to another folder")
			}
		})
		t.Run("disks", func(t *testing.T) {
			c := rentClone(t)
			c.replaceOptions(released)
			c.addDisk()
			fixture.Must(t, c.provider.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: keys[0], Lease: c.lease}))
			if detached := c.detached.Load(); detached != 1 {
				t.Errorf("the destroy spares %d disks, want only the one that was added", detached)
			}
		})
	})
}

func listedKeys(t *testing.T, lister p.Lister) (all []p.ExternalKey) {
	for m, err := range lister.ListMachines(t.Context(), keys[0].Run) {
		fixture.Must(t, err)
		all = append(all, m.Key)
	}
	return all
}

// The fixture is the definition of a domain with data, whose only disk is a copy of its image.
func TestLibvirtVolumes(t *testing.T) {
	pool := append(encodeTexts("images"), make([]byte, 16)...) // with its UUID
	record := func(t *testing.T) string {
		defined := make(chan string, 1)
		provider := openLibvirt(t, func(procedure uint32, arguments []byte) []byte {
			switch procedure {
			case poolLookupByTargetPath:
				return pool
			case volumeLookupByName:
				return encodeTexts("images", "base", "/images/base")
			case poolGetXMLDesc:
				return encodeTexts("<pool><target><path>/images</path></target></pool>")
			case domainDefineXML:
				domain, _ := cutText(arguments)
				defined <- domain
			}
			return nil
		})
		request := createRequest(keys[0], p.NodeShape{Image: "/images/base"})
		request.Stateful = true
		if _, err := provider.CreateLease(t.Context(), request); len(defined) == 0 {
			t.Fatalf("libvirt received no definition: %v", err)
		}
		return <-defined
	}
	fixture.Each(t, "libvirt-domain.json", record, func(t *testing.T, domain string) {
		deleted := make(chan string, 10)
		provider := openLibvirt(t, func(procedure uint32, arguments []byte) []byte {
			switch procedure {
			case domainGetXMLDesc:
				return encodeTexts(domain)
			case poolLookupByTargetPath:
				return pool
			case volumeDelete:
				_, rest := cutText(arguments)
				volume, _ := cutText(rest)
				deleted <- volume
				return []byte{}
			case domainDestroyFlags, domainUndefineFlags:
				return []byte{}
			}
			return nil
		})
		fixture.Must(t, provider.DestroyLease(t.Context(), p.DestroyLeaseRequest{Key: keys[0]}))
		if len(deleted) != 1 || !strings.Contains(domain, "/images/"+<-deleted) {
			t.Errorf("the destroy does not delete just the volume of this domain: %s", domain)
		}
	})
}
