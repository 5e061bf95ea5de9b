// This file reads what vCenter says about a machine.

package vsphereprovisioning

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/vmware/govmomi/vim25/mo"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
)

// keyInNotes returns the attempt whose label is in the notes of a machine, or zero. Backup
// programs add their own text there.
func keyInNotes(run provisioning.RunID, name, notes string) provisioning.ExternalKey {
	text := notes[max(0, strings.Index(notes, provisioning.RunToken(run))):]
	firstLine, _, _ := strings.Cut(text, "\n")
	guess, ours := run.ParseLabel(firstLine)
	if ours && guess.Name(63) == name || !strings.HasPrefix(text, provisioning.RunToken(run)) {
		return guess
	}
	// A label may have any character, so only the name tells where it ends.
	for end := range len(text) {
		if key, ours := run.ParseLabel(text[:end+1]); ours && key.Name(63) == name {
			return key
		}
	}
	return guess // the machine was renamed
}

// clonedAs reports whether a machine was made with a name. Its files keep that name when it
// is renamed. The notes cannot tell, because a copy of the machine has them too.
func clonedAs(vm *mo.VirtualMachine, name string) bool {
	return vm.Config != nil && strings.HasSuffix(vm.Config.Files.VmPathName, "] "+name+"/"+name+".vmx")
}

// silent reports whether vCenter cannot reach the host or the files of a machine. The
// machine may still work, whatever its power state says.
func silent(vm *mo.VirtualMachine) bool {
	state := vm.Runtime.ConnectionState
	return state == types.VirtualMachineConnectionStateDisconnected || state == types.VirtualMachineConnectionStateInaccessible
}

func off(vm *mo.VirtualMachine) bool {
	return vm.Runtime.PowerState == types.VirtualMachinePowerStatePoweredOff && !silent(vm)
}

// host returns the address that the configuration chooses, or "" if the guest has none yet.
func (p *Provider) host(guest *types.GuestInfo) string {
	var all []string
	for _, nic := range guest.Net {
		// An interface without a device is inside the guest, such as a bridge of Docker.
		if nic.DeviceConfigId >= 0 && (p.config.Network == "" || nic.Network == p.config.Network) {
			all = append(all, nic.IpAddress...)
		}
	}
	detailed := slices.ContainsFunc(guest.Net, func(nic types.GuestNicInfo) bool { return len(nic.IpAddress) > 0 })
	if slices.Contains(all, guest.IpAddress) || !detailed && p.config.Network == "" {
		all = slices.Insert(all, 0, guest.IpAddress)
	}
	var public, private, ipv6 string
	for _, text := range all {
		switch ip, err := netip.ParseAddr(text); {
		case err != nil || ip.IsLinkLocalUnicast():
		case p.config.Address == "" && text == guest.IpAddress:
			return text
		case ip.Is6():
			ipv6 = cmp.Or(ipv6, text)
		case ip.IsPrivate():
			private = cmp.Or(private, text)
		default:
			public = cmp.Or(public, text)
		}
	}
	return p.config.Address.Choose(public, private, ipv6)
}
