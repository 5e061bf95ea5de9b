package vsphereprovisioning

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/vmware/govmomi/object"
	"github.com/vmware/govmomi/vim25/types"

	"github.com/swactor/provisioning"
	"github.com/swactor/provisioning/contrib/sshboot/providertest"
	"github.com/swactor/provisioning/internal/test/answers"
)

// reply is the fault of a method. Without a fault, it says that a search for the template or the machine finds nothing.
type reply struct {
	method string
	fault  types.BaseMethodFault
}

func TestAnswers(t *testing.T) {
	const (
		clone, powerOn = "CloneVM_Task", "PowerOnVM_Task"
		faults         = "the descriptions of the faults in vim25/types of https://github.com/vmware/govmomi"
		simulator      = "the simulator of govmomi, which gives the answer in this test"
		unreported     = "no report was found"
	)
	v := newVCenter(t)
	answers.Check(t, answers.Table[reply]{
		Answers: map[answers.Entry][]answers.Answer[reply]{
			answers.MissingImage: answers.From(simulator, reply{}),
			answers.UnfitType:    answers.From(faults, reply{clone, new(types.InvalidDeviceSpec)}, reply{powerOn, new(types.VirtualHardwareVersionNotSupported)}),
			answers.NotPermitted: answers.From(faults, reply{clone, new(types.NoPermission)}),
			answers.Shortage: answers.From(faults,
				reply{clone, new(types.NoDiskSpace)}, reply{powerOn, new(types.NoCompatibleHost)}, reply{powerOn, new(types.InsufficientMemoryResourcesFault)}),
			answers.Quota:         answers.From(faults, reply{clone, new(types.VmLimitLicense)}),
			answers.InternalError: answers.From(faults, reply{powerOn, new(types.SystemError)}), // the clone exists
			answers.AlreadyGone:   answers.From(simulator, reply{}),
		},
		NoneKnown: map[answers.Entry]string{
			answers.ForbiddenImage:    "no answer is known that differs from that for another missing privilege",
			answers.WrongArchitecture: unreported,
			answers.ImageTooLarge:     "a clone has the disks of its template",
			answers.MissingType:       "there are no machine types",
			answers.BadCredentials:    "they fail the user's own Connect, before any create",
			answers.WrongSetting:      "a wrong folder or pool is found when the provider connects, before any create",
			answers.Eviction:          "vCenter has no spot machines",
			answers.BrokenHost:        unreported,
			answers.FullNetwork:       "the machine starts, and gets no address",
			answers.RateLimit:         "vCenter does not throttle",
		},
	}, func(t *testing.T, means providertest.Meaning, answer reply) {
		group := group
		if answer.fault == nil {
			group.Shape.Image += "-missing"
		} else {
			defer v.failEach(answer.method, answer.fault)()
		}
		providertest.CheckAnswer(t, means, v.open(t, v.url, 0), group)
		require.Empty(t, v.machines(t))
	}, func(t *testing.T, _ reply) {
		answers.RequireGone(t, v.open(t, v.url, 0), group.Shape, func(provisioning.ProviderLeaseID) {
			machine := object.NewVirtualMachine(v.client, v.machines(t)[0].Self)
			finish(t, machine.PowerOff)
			finish(t, machine.Destroy)
		})
	})
}
