package vsphereprovisioning

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning/contrib/sshboot/providertest"
)

// vCenter does not throttle.
func TestAnswers(t *testing.T) {
	const clone, powerOn = "CloneVM_Task", "PowerOnVM_Task"
	v := newVCenter(t)
	for _, c := range []struct {
		means  providertest.Meaning
		method string
		fault  types.BaseMethodFault
	}{
		{providertest.SoldOut, clone, new(types.NoDiskSpace)},
		{providertest.SoldOut, powerOn, new(types.NoCompatibleHost)},
		{providertest.OverQuota, clone, new(types.VmLimitLicense)},
		{providertest.InvalidSpec, clone, new(types.InvalidDeviceSpec)},
		{providertest.InvalidSpec, powerOn, new(types.VirtualHardwareVersionNotSupported)},
		{providertest.Refused, clone, new(types.NoPermission)},
		{providertest.Unknown, powerOn, new(types.SystemError)}, // the clone exists
	} {
		t.Run(fmt.Sprintf("%s/%T", c.means, c.fault), func(t *testing.T) {
			defer v.failEach(c.method, c.fault)()
			providertest.CheckAnswer(t, c.means, v.open(t, v.url, 0), group)
			require.Empty(t, v.machines(t))
		})
	}
}
